use super::{DRIVERS, SCRATCHES, Scratch, driver_for, registry::is_registered};
use crate::{Error, ErrorKind, Result};

/// Chooses a temporary namespace on the server of a URL, without contacting the server.
///
/// Use it to test against a server that an application is using. Each backend's own `scratch` function says what the
/// namespace is, and which permissions it needs.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> polylock::Result<()> {
/// let scratch = polylock::backend::scratch("memory:")?;
/// let locks = polylock::connect(&scratch.url()).await?;
/// locks.lock("orders/42")?.acquire().await?.release().await?;
/// locks.close(std::time::Duration::from_secs(2)).await;
/// scratch.remove().await?;
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// - [`ErrorKind::InvalidInput`]: the URL is invalid.
/// - [`ErrorKind::Unsupported`]: the backend's Cargo feature is off, or the backend was [registered](super::register).
///   For a backend of your own, use [`Scratch::new`].
pub fn scratch(url: &str) -> Result<Scratch> {
    let driver = driver_for(url)?;
    match DRIVERS.iter().zip(SCRATCHES).find(|(built_in, _)| built_in.name == driver.name) {
        Some((_, scratch)) if !is_registered(driver) => scratch(url),
        _ => {
            let name = driver.name;
            let text = format!(
                "the backend {name:?} is not built in, so its scratch namespaces need `Scratch::new`"
            );
            Err(Error::new(ErrorKind::Unsupported, text))
        }
    }
}
