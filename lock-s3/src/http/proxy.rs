//! Asks a proxy for a connection to a server.

use std::{future::ready, io};

use futures_util::future::BoxFuture;
use hyper::Uri;
use hyper_util::{
    client::{
        legacy::connect::proxy::{SocksV4, SocksV5, Tunnel},
        proxy::matcher::Intercept,
    },
    rt::TokioIo,
};
use lock_core::backend::Address;
use tower::{ServiceExt, service_fn};

use super::connection::Stream;

/// Asks the proxy at the other end of `stream` for a tunnel to the server.
pub(super) fn tunnel<S: Stream + 'static>(
    stream: S,
    proxy: &Intercept,
    server: Address,
) -> BoxFuture<'_, io::Result<S>> {
    // Without the box, the compiler cannot prove that the future is `Send` for a stream that is a trait object.
    Box::pin(negotiate(stream, proxy, server))
}

async fn negotiate<S: Stream + 'static>(stream: S, proxy: &Intercept, server: Address) -> io::Result<S> {
    let server: Uri = server.to_string().parse().map_err(io::Error::other)?;
    let (uri, mut stream) = (proxy.uri().clone(), Some(TokioIo::new(stream)));
    let connected = service_fn(move |_: Uri| {
        ready(stream.take().ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)))
    });
    let tunnel = match proxy.uri().scheme_str() {
        Some(scheme @ ("socks4" | "socks4a")) => {
            let socks = SocksV4::new(uri, connected).local_dns(scheme == "socks4");
            socks.oneshot(server).await.map_err(io::Error::other)?
        }
        Some(scheme @ ("socks5" | "socks5h")) => {
            let mut socks = SocksV5::new(uri, connected).local_dns(scheme == "socks5");
            if let Some((user, password)) = proxy.raw_auth() {
                socks = socks.with_auth(user.into(), password.into());
            }
            socks.oneshot(server).await.map_err(io::Error::other)?
        }
        _ => {
            let mut http = Tunnel::new(uri, connected);
            if let Some(login) = proxy.basic_auth() {
                http = http.with_auth(login.clone());
            }
            http.oneshot(server).await.map_err(io::Error::other)?
        }
    };
    Ok(tunnel.into_inner())
}
