//! Finds the driver of a URL.

use lock_core::__private::{password_start, stray_password_error};

use super::{Driver, FEATURES, Mutex, Url, drivers};
use crate::{Error, ErrorKind, Result};

static REGISTERED: Mutex<Vec<&'static Driver>> = Mutex::new(Vec::new());

/// Lets [`connect`](crate::connect) open the URLs of another backend, everywhere in this process.
///
/// The [module's page](super#a-backend-of-your-own) has an example. A registered driver takes precedence over a
/// built-in driver with the same scheme, so your program keeps its backend if a later version or another feature adds
/// that scheme. Registering the same driver again has no effect.
///
/// # Errors
///
/// Returns [`ErrorKind::InvalidInput`] if a scheme is not valid or not in lower case, or if a driver with another name
/// was registered for it.
pub fn register(driver: &'static Driver) -> Result<()> {
    let mut registered = REGISTERED.lock();
    for scheme in driver.schemes {
        let refuse =
            |problem| Err(Error::invalid_input(format!("cannot register the scheme {scheme:?}: {problem}")));
        if !Url::parse(&format!("{scheme}:")).is_ok_and(|url| url.scheme() == *scheme) {
            return refuse("a scheme may contain only lower-case letters, digits, +, - and .".to_owned());
        }
        let is_rival = |other: &&&Driver| other.name != driver.name && other.schemes.contains(scheme);
        if let Some(other) = registered.iter().find(is_rival) {
            return refuse(format!("the driver {:?} already uses it", other.name));
        }
    }
    if !registered.iter().any(|other| (other.name, other.schemes) == (driver.name, driver.schemes)) {
        registered.push(driver);
    }
    Ok(())
}

/// Returns the driver that [`connect`](crate::connect) uses for a URL.
///
/// # Errors
///
/// - [`ErrorKind::InvalidInput`]: the URL is not valid, or no backend has this scheme.
/// - [`ErrorKind::Unsupported`]: the Cargo feature of the backend is off. The message names the feature.
pub fn driver_for(url: &str) -> Result<&'static Driver> {
    let found = Url::parse(url).and_then(|url| {
        let scheme = url.scheme();
        available().into_iter().find(|driver| driver.schemes.contains(&scheme)).ok_or_else(|| unknown(scheme))
    });
    // A connection string such as `host:6380,password=…` has no scheme, so its password would be shown as a part of one.
    found.map_err(|error| {
        if !url.contains("://") && password_start(url).is_some() { stray_password_error() } else { error }
    })
}

/// Returns `true` if the program has registered this driver. Drivers are compared by address, because a registered
/// driver may have the same name as a built-in driver. This is not public API.
pub fn is_registered(driver: &Driver) -> bool {
    REGISTERED.lock().iter().any(|other| std::ptr::eq(*other, driver))
}

/// Returns the Cargo feature that adds a built-in scheme. This is not public API.
#[must_use]
pub fn feature_of(scheme: &str) -> Option<&'static str> {
    FEATURES.iter().find(|(known, _)| *known == scheme).map(|(_, feature)| *feature)
}

/// Returns `true` if the URL names a store in memory, and no registered driver has taken over its scheme.
pub(crate) fn is_memory(url: &Url) -> bool {
    url.scheme() == "memory" && !REGISTERED.lock().iter().any(|driver| driver.schemes.contains(&"memory"))
}

fn available() -> Vec<&'static Driver> {
    REGISTERED.lock().iter().copied().chain(drivers()).collect()
}

fn unknown(scheme: &str) -> Error {
    if scheme == "withheld" {
        return Error::invalid_input(
            "`polylock run` or `polylock cron` has withheld POLYLOCK_URL from this program, because the URL may contain \
             a password. Pass the URL to the program in another variable or in a file",
        );
    }
    let compiled: Vec<_> = available()
        .iter()
        .flat_map(|driver| driver.schemes)
        .filter(|s| is_listed(s))
        .map(|s| format!("{s}:"))
        .collect();
    let compiled = if compiled.is_empty() { "none".into() } else { compiled.join(", ") };
    match feature_of(scheme) {
        Some(feature) => {
            let needs = match feature {
                "etcd" => ", which needs protoc",
                "kubernetes" => ", which in a program needs a version feature of the crate k8s-openapi",
                _ => "",
            };
            let text = format!(
                "this build does not support {scheme}: URLs. The feature \"{feature}\" adds them{needs}. \
                 In a program, add it to the features of polylock in Cargo.toml. \
                 This build supports: {compiled}"
            );
            Error::new(ErrorKind::Unsupported, text)
        }
        None => Error::invalid_input(format!(
            "unknown URL scheme \"{scheme}\". A URL begins with its backend, as in redis://127.0.0.1:6379, and \
             docs/urls.md translates the addresses of other libraries. This build supports: {compiled}{}",
            other_schemes()
        )),
    }
}

/// Returns `true` if error messages should list this scheme. They omit the many aliases such as `mysql+pymysql`.
fn is_listed(scheme: &str) -> bool {
    !scheme.contains('+')
}

/// Returns the end of an error message, which lists the schemes of disabled features.
fn other_schemes() -> String {
    let compiled = |scheme: &str| drivers().iter().any(|driver| driver.schemes.contains(&scheme));
    let absent: Vec<_> = FEATURES
        .iter()
        .filter(|(scheme, _)| is_listed(scheme) && !compiled(scheme))
        .map(|(scheme, feature)| format!("{scheme}: (feature \"{feature}\")"))
        .collect();
    if absent.is_empty() { String::new() } else { format!(". Other features add: {}", absent.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(url: &str) -> String {
        driver_for(url).unwrap_err().to_string()
    }

    #[test]
    fn every_compiled_scheme_finds_its_driver_and_names_its_feature() {
        for driver in drivers() {
            for scheme in driver.schemes {
                assert_eq!(driver_for(&format!("{scheme}:")).unwrap().name, driver.name);
                assert!(FEATURES.contains(&(scheme, driver.name)), "{scheme} is missing from FEATURES");
            }
        }
        for (_, feature) in FEATURES {
            let toml = include_str!("../../Cargo.toml");
            assert!(toml.contains(&format!("\n{feature} = [")), "{feature} is no feature of polylock");
        }
    }

    #[test]
    fn every_driver_of_this_build_has_an_example_that_leads_to_it() {
        for driver in drivers() {
            assert_eq!(driver_for(driver.example).unwrap().name, driver.name);
        }
    }

    #[test]
    fn an_unknown_scheme_is_answered_with_the_schemes_there_are() {
        let text = text("carrier-pigeon://coop");
        assert!(text.contains("\"carrier-pigeon\""), "{text}");
        for driver in drivers() {
            assert!(text.contains(driver.schemes[0]), "{text}");
        }
        for (scheme, _) in FEATURES {
            assert_eq!(text.contains(&format!("{scheme}:")), !scheme.contains('+'), "{text}");
        }
    }

    #[test]
    fn a_url_that_the_command_has_withheld_is_answered_with_the_remedy() {
        assert!(text("withheld:").contains("in another variable"), "{}", text("withheld:"));
    }

    #[test]
    fn an_address_of_another_tool_is_answered_with_an_example_and_without_its_password() {
        for url in [
            "localhost:6379",
            "jdbc:postgresql://me:s3cr3t@db/app",
            "me:1234/s3cr3t@db",
            "me:s3cr3t",
            "s3cr3t",
        ] {
            let text = text(url);
            assert!(text.contains("redis://127.0.0.1") && !text.contains("s3cr3t"), "{text}");
        }
    }

    #[cfg(not(feature = "redis"))]
    #[test]
    fn a_scheme_that_was_not_compiled_names_the_feature_that_adds_it() {
        let text = text("rediss://me:s3cr3t@host");
        assert!(text.contains("feature \"redis\""), "{text}");
        assert!(!text.contains("s3cr3t"), "{text}");
    }

    #[test]
    fn only_a_build_without_backends_says_that_it_has_none() {
        assert_eq!(text("carrier-pigeon://coop").contains("This build supports: none"), drivers().is_empty());
    }
}
