//! Hides the password of a URL that was given in place of another argument, such as a duration or a path.

use lock_core::__private::password_start;

/// Removes the secrets of `argument` from a message that may quote all of it, or only the value of a flag.
pub(crate) fn hide(message: &str, argument: &str) -> String {
    let login = argument.find("://").zip(argument.rfind('@')).filter(|(start, end)| start < end);
    match (login, password_start(argument)) {
        (Some((start, end)), None) => message.replace(&argument[start..=end], "://…@"),
        (Some((start, _)), Some(value)) if start < value => message.replace(&argument[start..], "://…"),
        (_, Some(value)) => message.replace(&format!("={}", &argument[value..]), "=…"),
        (None, None) => message.into(),
    }
}
