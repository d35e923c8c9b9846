//! Tells the user how to add a Cargo feature to the command.

/// The features that are off by default, and whether this build has to name them. `all` includes the next two.
const OPTIONAL: [(&str, bool); 6] = [
    ("all", cfg!(feature = "all")),
    ("etcd", cfg!(all(feature = "etcd", not(feature = "all")))),
    ("zookeeper-tls", cfg!(all(feature = "zookeeper-tls", not(feature = "all")))),
    ("bench", cfg!(feature = "bench")),
    ("bench-peers", cfg!(feature = "bench-peers")),
    ("conformance", cfg!(feature = "conformance")),
];

/// Returns the command line that installs polylock with this feature, and keeps the features of this build.
pub(crate) fn install_with(feature: &str) -> String {
    line(OPTIONAL.iter().filter(|(_, is_on)| *is_on).map(|(name, _)| *name), feature)
}

fn line<'a>(present: impl Iterator<Item = &'a str>, feature: &'a str) -> String {
    let features: Vec<_> = present.chain([feature]).collect();
    format!("cargo install --locked --path lock-cli --features {}", features.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_keeps_the_present_features() {
        assert!(
            line(["etcd", "bench"].into_iter(), "conformance").ends_with("--features etcd,bench,conformance")
        );
        assert_eq!(install_with("x").contains("conformance"), cfg!(feature = "conformance"));
    }

    #[test]
    fn every_feature_is_either_a_default_or_listed() {
        let manifest = include_str!("../../Cargo.toml");
        let section = manifest.split("[features]").nth(1).unwrap().split("\n[").next().unwrap();
        let mut features = section.lines().filter_map(|line| line.split_once(" = ["));
        let ("default", defaults) = features.next().unwrap() else { panic!("`default` comes first") };
        let optional =
            features.map(|(name, _)| name).filter(|name| !defaults.contains(&format!("\"{name}\"")));
        let (mut optional, mut listed) = (optional.collect::<Vec<_>>(), OPTIONAL.map(|(name, _)| name));
        optional.sort_unstable();
        listed.sort_unstable();
        assert_eq!(optional, listed);
    }
}
