//! Stand-ins for the contenders that must not run on a target.

use std::sync::Arc;

use async_trait::async_trait;
use polylock::backend::TlsMode;

use crate::{
    contender::{Client, Contender},
    failure::{Failure, Result},
    results::{self, Workload},
    servers::login,
    target::Target,
};

/// Returns the peer, or a stand-in that never connects if the target needs more than plain TCP. Peers that open their
/// own connections are given no password and no TLS.
pub(super) fn unless_plain(peer: Box<dyn Contender>, target: &Target) -> Box<dyn Contender> {
    let reason = match login::of(target) {
        Ok(login) if login.tls_mode() != TlsMode::Off => "this library is not measured with TLS",
        Ok(login) if login.user.is_some() || login.password.is_some() => {
            "this library is not measured with a password"
        }
        Ok(_) if target.is_unix() => "this library is not measured on a Unix socket",
        Ok(_) => return peer,
        Err(_) => "the login in the URL cannot be read",
    };
    because(&*peer, reason)
}

/// Returns a stand-in that never connects, and gives this reason for every workload.
pub(super) fn because(contender: &dyn Contender, reason: &'static str) -> Box<dyn Contender> {
    Box::new(LeftOut { identity: contender.identity(), reason })
}

struct LeftOut {
    identity: results::Contender,
    reason: &'static str,
}

#[async_trait]
impl Contender for LeftOut {
    fn identity(&self) -> results::Contender {
        self.identity.clone()
    }

    fn lacks(&self, _: Workload) -> Option<&str> {
        Some(self.reason)
    }

    async fn open(&self, _: &Target) -> Result<Arc<dyn Client>> {
        Err(Failure::new(self.reason))
    }
}
