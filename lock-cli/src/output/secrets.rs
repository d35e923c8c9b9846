//! Hides the password of a URL that was given in place of another argument, such as a duration or a path.

use std::sync::OnceLock;

use lock_core::__private::password_start;
use polylock::backend::{Url, feature_of};

/// The spellings of each argument that is a misplaced URL, and their masked form.
static MISPLACED: OnceLock<Vec<(String, String)>> = OnceLock::new();

/// Returns the text without its password if it is the URL of a backend that has one, and otherwise `None`.
pub(crate) fn masked_url(text: &str) -> Option<String> {
    let url = text.contains("://").then(|| Url::parse(text).ok())??;
    let has_logins = feature_of(url.scheme()).is_some_and(|feature| feature != "file");
    Some(url.masked().to_string()).filter(|masked| has_logins && masked.contains("***"))
}

/// Makes [`mask_misplaced`] hide the passwords in these arguments. Returns `true` if there are any.
pub(crate) fn note_misplaced(arguments: &[&str]) -> bool {
    let urls = arguments.iter().filter_map(|text| Some((text, masked_url(text)?)));
    let spellings = urls.flat_map(|(text, masked)| {
        [(format!("{text:?}"), format!("{masked:?}")), (text.to_string(), masked)]
    });
    !MISPLACED.get_or_init(|| spellings.collect()).is_empty()
}

/// Hides the password of a URL that was accepted as a name or a path.
pub(crate) fn mask_misplaced(text: &str) -> String {
    MISPLACED.get().into_iter().flatten().fold(text.into(), |text, (url, masked)| text.replace(url, masked))
}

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
