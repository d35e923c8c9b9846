//! A fake DNS resolver for child processes, which a case can control without root.

use std::{
    fs, io,
    net::{IpAddr, SocketAddr},
};

use lock_core::backend::Url;

use crate::{
    Test,
    case::Failure,
    holder::Holder,
    preload::compile_library,
    servers::{Scratch, scratch},
};

/// The host name that most cases use. It is `localhost`, because the SQL backends send a password without TLS
/// only to this machine.
const NAME: &str = "localhost";

pub(super) struct Resolver(Scratch);

impl Resolver {
    pub(super) fn new() -> Result<Self, Failure> {
        if !cfg!(all(target_os = "linux", target_env = "gnu")) {
            return Err(Failure::untested("the test resolver needs glibc"));
        }
        let folder = scratch()?;
        compile_library(include_str!("resolver.c"), &folder.path().join("resolver.so"))?;
        Ok(Self(folder))
    }

    /// Makes all further lookups take this many seconds and return these addresses.
    pub(super) fn answer(&self, seconds: u32, addresses: &[IpAddr]) -> io::Result<()> {
        let addresses: Vec<_> = addresses.iter().map(IpAddr::to_string).collect();
        fs::write(self.0.path().join("answer"), format!("{seconds} {}", addresses.join(" ")))
    }

    /// Starts a client that connects to `link` by host name, using this resolver.
    pub(super) async fn client(&self, test: &Test, link: SocketAddr) -> Result<Holder, Failure> {
        let by_name = |text: &str| text.replace(&link.to_string(), &format!("{NAME}:{}", link.port()));
        let url = by_name(&test.server().url(Some(link)));
        if let Some(kubeconfig) = Url::parse(&url)?.option("kubeconfig") {
            fs::write(kubeconfig, by_name(&fs::read_to_string(kubeconfig)?))?;
        }
        self.client_at(test, &url).await
    }

    /// Starts a client whose URL lists as few working members as possible, and one whose lookups never end.
    pub(super) async fn client_with_a_stopped_member(&self, test: &Test) -> Result<Holder, Failure> {
        let mut url = Url::parse(&test.server().url(None))?;
        let (servers, tick) = (url.authority()?.servers, url.take_option("tick"));
        let count = if url.scheme() == "redis-quorum" { 2 } else { 1 };
        let members: Vec<_> = servers.split(',').take(count).chain(["stopped.invalid"]).collect();
        // Leave out `connect_timeout`, which would also limit the lookup.
        let options = tick.map(|tick| format!("?tick={tick}")).unwrap_or_default();
        let location = url.rest().replace(&servers, &members.join(","));
        self.client_at(test, &format!("{}:{location}{options}", url.scheme())).await
    }

    pub(super) async fn client_at(&self, test: &Test, url: &str) -> Result<Holder, Failure> {
        let environment = [
            ("LD_PRELOAD", self.0.path().join("resolver.so")),
            ("SUITE_RESOLVER", self.0.path().join("answer")),
        ];
        Holder::with_defaults(url, &environment, test.history().clone()).await
    }
}
