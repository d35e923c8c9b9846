use std::io;

use lock_core::{
    Error, ErrorKind, Result,
    backend::{Address, Login},
};
use tokio::net::TcpStream;
use zookeeper_client::Connector;

/// An uninhabited placeholder, because this build has no TLS.
#[derive(Clone)]
pub(crate) enum TlsSettings {}

#[allow(clippy::unused_async, reason = "the signatures are those of the build with TLS")]
impl TlsSettings {
    pub(crate) async fn load(_: &Login, _: &[Address]) -> Result<Self> {
        let text = "this build has no TLS for ZooKeeper; add \"zookeeper-tls\" to the features with which you \
                    build polylock or its command, or \"tls\" to those of lock-zookeeper";
        Err(Error::new(ErrorKind::Unsupported, text))
    }

    pub(crate) fn apply(&self, _: Connector) -> Connector {
        match *self {}
    }

    pub(crate) async fn handshake(&self, _: &str, _: TcpStream) -> io::Result<TcpStream> {
        match *self {}
    }
}

#[allow(clippy::unused_async, reason = "the signature is that of the build with TLS")]
pub(crate) async fn diagnose(_: &Address, _: Option<&TlsSettings>, _: &Login) -> Option<Error> {
    None
}
