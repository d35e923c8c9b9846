//! Lists the law mutants: wrappers that each make a backend break one law of the `Backend` trait.

use super::trial::{Fault, Mutant};
use crate::{
    programs::SERVER,
    step::{Result, cargo, stdout_of},
    workspace,
};

/// The servers on which mutants run in addition to each backend's default server.
const OTHER_SERVERS: [(&str, &str); 2] = [("lock-redis", "redis-volatile"), ("lock-mysql", "oracle-mysql")];

pub(crate) fn mutants() -> Result<Vec<Mutant>> {
    let mut mutants = Vec::new();
    for package in workspace::fixtures()? {
        mutants.extend(of(&package, None)?);
    }
    for (package, server) in OTHER_SERVERS {
        mutants.extend(of(package, Some(server))?);
    }
    Ok(mutants)
}

fn of(package: &str, server: Option<&'static str>) -> Result<Vec<Mutant>> {
    let mut list = cargo(&format!("test --package {package} --test conformance -- --list-law-mutants"));
    let lines = stdout_of(list.envs(server.map(|server| (SERVER, server))))?;
    let mutant = |(name, case): (&str, &str)| Mutant {
        kind: "law",
        package: package.into(),
        name: name.into(),
        target: server.unwrap_or("conformance").into(),
        case: case.trim().into(),
        fault: Fault::Law { server },
    };
    Ok(lines.lines().filter_map(|line| line.split_once('\t')).map(mutant).collect())
}
