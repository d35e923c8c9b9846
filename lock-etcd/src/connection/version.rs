//! Which versions of etcd lack fixes for leases that end too early.

/// The first version of each release line that has these fixes. A frozen leader can end leases early even so.
const FIXED: [(u64, u64, u64); 3] = [(3, 4, 42), (3, 5, 28), (3, 6, 9)];

/// Returns the version to upgrade to if `version` lacks the fixes. Returns `None` if `version` has them
/// or cannot be parsed.
pub(crate) fn fixed_in(version: &str) -> Option<String> {
    let (numbers, is_release) = match version.split_once(['-', '+']) {
        Some((numbers, _)) => (numbers, false),
        None => (version, true),
    };
    let mut numbers = numbers.split('.').map(|number| number.parse::<u64>().ok());
    let (major, minor, patch) = (numbers.next()??, numbers.next()??, numbers.next()??);
    // Release lines before 3.4 get no more fixes, so recommend the first line that has the fix.
    let (a, b, first) = FIXED.into_iter().find(|&(a, b, _)| (major, minor) <= (a, b))?;
    let is_fixed = (major, minor) == (a, b) && (patch > first || patch == first && is_release);
    (!is_fixed).then(|| format!("{a}.{b}.{first}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_with_a_known_bug_are_recognized() {
        for (version, upgrade) in [
            ("2.3.8", Some("3.4.42")),
            ("3.3.27", Some("3.4.42")),
            ("3.4.23", Some("3.4.42")),
            ("3.4.41", Some("3.4.42")),
            ("3.4.42", None),
            ("3.5.0", Some("3.5.28")),
            ("3.5.9", Some("3.5.28")),
            ("3.5.28-rc.0", Some("3.5.28")),
            ("3.5.28", None),
            ("3.5.100", None),
            ("3.6.0-alpha.0", Some("3.6.9")),
            ("3.6.8+git", Some("3.6.9")),
            ("3.6.9", None),
            ("3.6.10", None),
            ("3.7.0-alpha.0", None),
            ("3.10.0", None),
            ("4.0.0", None),
        ] {
            assert_eq!(fixed_in(version).as_deref(), upgrade, "{version}");
        }
    }

    #[test]
    fn a_text_that_is_not_a_version_causes_no_warning() {
        for text in ["", "3", "3.5", "3.5.", "3.five.1", "v3.5.1", "not decided"] {
            assert_eq!(fixed_in(text), None, "{text}");
        }
    }
}
