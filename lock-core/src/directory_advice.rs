//! Advice that the command also needs when it is built without `lock-file`.

/// Suggests a directory on a disk that the system does not clean up automatically.
#[must_use]
pub fn persistent_directory(user: u32, group: Option<u32>) -> String {
    let (options, path, query) = match (user, group) {
        (0, None) => return "such as file:///var/lib/locks".into(),
        (_, None) => (format!("700 -o {user}"), format!("/var/lib/locks-{user}"), String::new()),
        (_, Some(group)) => {
            (format!("2770 -g {group}"), format!("/var/lib/locks-group-{group}"), format!("?group={group}"))
        }
    };
    format!("such as file://{path}{query}, after root has run `install -d -m {options} {path}`")
}
