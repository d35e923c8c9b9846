//! Lock libraries in other languages. Each runs as a small program that reads commands line by line and
//! measures itself.

use std::{
    fs,
    process::{Command as Blocking, Stdio},
    sync::Arc,
};

use async_trait::async_trait;
use tokio::process::Command;

use crate::{
    contender::{Client, Contender, ExternalClient},
    failure::{Failure, Result},
    results::{self, Kind, Workload},
    target::Target,
};

const LOOPS: &str = include_str!("../../peers/loops.py");

pub(super) fn add(backend: &str, all: &mut Vec<Box<dyn Contender>>) {
    let mut add = |peer: Peer| all.push(Box::new(peer) as Box<dyn Contender>);
    match backend {
        "redis" => add(Peer::python("redis-py Lock", "redis", include_str!("../../peers/redis_lock.py"))),
        "zookeeper" => {
            add(Peer::python("kazoo Lock", "kazoo", include_str!("../../peers/kazoo_lock.py")));
            add(Peer::curator());
        }
        _ => {}
    }
}

/// Where Debian puts Java's libraries.
const JARS: &str = "/usr/share/java";
const CURATOR: [&str; 8] = [
    "curator-recipes",
    "curator-framework",
    "curator-client",
    "zookeeper",
    "zookeeper-jute",
    "guava",
    "slf4j-api",
    "slf4j-nop",
];

struct Peer {
    name: &'static str,
    language: &'static str,
    file: &'static str,
    source: String,
    /// The program, and the arguments that precede the path of the source file.
    start: Vec<String>,
    /// The library's version, or a message that it is not installed.
    version: std::result::Result<String, String>,
}

impl Peer {
    fn python(name: &'static str, module: &str, source: &str) -> Self {
        let ask = format!("import {module}; print({module}.__version__)");
        // Try several interpreters. Debian's packages work only with Debian's Python, which may not be first on the
        // PATH.
        let answer = |program: &str| {
            let output = Blocking::new(program).args(["-c", &ask]).stderr(Stdio::null()).output().ok()?;
            let version = String::from_utf8_lossy(&output.stdout).trim().to_owned();
            output.status.success().then_some((program.to_owned(), version))
        };
        let found = ["python3", "/usr/bin/python3"].into_iter().find_map(answer);
        let (program, version) = match found {
            Some((program, version)) => (program, Ok(version)),
            None => (String::new(), Err(format!("{module} is not installed for python3"))),
        };
        Self {
            name,
            language: "Python",
            file: "peer.py",
            source: format!("{LOOPS}\n\n{source}"),
            start: vec![program],
            version,
        }
    }

    fn curator() -> Self {
        let jars = CURATOR.map(|jar| format!("{JARS}/{jar}.jar"));
        // Read the version from a file name. Debian also installs the JAR under a name that includes its version.
        let version = fs::read_dir(JARS).into_iter().flatten().flatten().find_map(|file| {
            Some(
                file.file_name().to_str()?.strip_prefix("curator-recipes-")?.strip_suffix(".jar")?.to_owned(),
            )
        });
        let has_java = Blocking::new("javac").arg("-version").output().is_ok();
        let version = version.filter(|_| has_java);
        Self {
            name: "Curator InterProcessMutex",
            language: "Java",
            file: "Curator.java",
            source: include_str!("../../peers/Curator.java").into(),
            start: vec!["java".into(), "-cp".into(), jars.join(":")],
            version: version.ok_or_else(|| "Curator or a Java development kit is not installed".into()),
        }
    }
}

#[async_trait]
impl Contender for Peer {
    fn identity(&self) -> results::Contender {
        results::Contender {
            name: self.name.into(),
            kind: Kind::Peer,
            language: self.language.into(),
            version: self.version.clone().unwrap_or_default(),
        }
    }

    fn lacks(&self, workload: Workload) -> Option<&str> {
        match (&self.version, workload) {
            (Err(missing), _) => Some(missing),
            (_, Workload::Waiting | Workload::Holding | Workload::HoldingMany | Workload::Crash) => {
                Some("not measured for libraries in other languages")
            }
            _ => None,
        }
    }

    async fn open(&self, target: &Target) -> Result<Arc<dyn Client>> {
        self.version.clone().map_err(Failure::new)?;
        let arguments = arguments(target)?;
        let folder = tempfile::tempdir()?;
        let source = folder.path().join(self.file);
        fs::write(&source, &self.source)?;
        let mut command = Command::new(&self.start[0]);
        command.args(&self.start[1..]).arg(source).args(arguments);
        Ok(Arc::new(ExternalClient::start(command, folder).await?))
    }
}

/// Returns the arguments that tell a peer where to lock. They have no password, because other users can see arguments.
fn arguments(target: &Target) -> Result<Vec<String>> {
    let usual = if target.backend() == "redis" { 6379 } else { 2181 };
    let servers: Vec<_> = target.addresses(usual)?.iter().map(ToString::to_string).collect();
    let path = match target.backend() {
        #[cfg(feature = "redis")]
        "redis" => crate::servers::redis::connection::database(target)?.to_string(),
        #[cfg(feature = "zookeeper")]
        "zookeeper" => crate::servers::zookeeper::probe::base(target)?,
        _ => String::new(),
    };
    Ok(vec![servers.join(","), path])
}
