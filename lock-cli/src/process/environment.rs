//! The variables that a crontab gives to one of its commands.

use std::{collections::BTreeMap, sync::Arc};

/// All values that a file gives to each variable, in order, with the numbers of their lines.
pub(crate) type Assignments = BTreeMap<String, Vec<(usize, String)>>;

/// The variables that are in effect at one line of a file.
///
/// All lines share the file's assignments, because a copy for each of a thousand jobs could take gigabytes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Environment {
    file: Arc<Assignments>,
    line: usize,
    /// The variables that are set only for this command. They override the variables of the file.
    own: BTreeMap<String, String>,
}

impl Environment {
    pub(crate) fn at_line(file: &Arc<Assignments>, line: usize) -> Self {
        Self { file: file.clone(), line, own: BTreeMap::new() }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&String> {
        self.own.get(name).or_else(|| self.in_effect(self.file.get(name)?))
    }

    pub(crate) fn set(&mut self, name: &str, value: String) {
        self.own.insert(name.into(), value);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &String)> {
        let of_file = self.file.iter().filter(|(name, _)| !self.own.contains_key(*name));
        of_file.filter_map(|(name, values)| Some((name, self.in_effect(values)?))).chain(&self.own)
    }

    fn in_effect<'a>(&self, values: &'a [(usize, String)]) -> Option<&'a String> {
        let above = &values[..values.partition_point(|(line, _)| *line < self.line)];
        above.last().map(|(_, value)| value)
    }
}

/// Compares only the variables and ignores the line number, so that a reload does not disturb a job that has merely
/// moved to another line.
impl PartialEq for Environment {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Environment {}
