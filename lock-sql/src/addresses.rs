//! Chooses among the addresses of a server's name.

use std::{collections::HashMap, net::SocketAddr, time::Duration};

use lock_core::{
    __private::first_success,
    backend::{Address, Mutex},
};
use tokio::time::Instant;

/// How long a login may take before the next address is tried as well.
///
/// The driver opens its own socket, so whole logins race, and the slower one is interrupted. That must stay rare,
/// because MySQL blocks a host after `max_connect_errors` interrupted logins.
const LOGIN_DELAY: Duration = Duration::from_secs(1);

/// How long an address that has answered is tried first. Afterwards, the resolver's order applies again.
const PREFER_FOR: Duration = Duration::from_secs(30);

/// Remembers which address of each server has answered, and since when.
#[derive(Debug, Default)]
pub(crate) struct Addresses(Mutex<HashMap<Address, (SocketAddr, Instant)>>);

impl Addresses {
    /// Returns the first answer that `log_in` gets from one of the addresses, or else all errors.
    pub(crate) async fn first_answer<T: Send, E: Send, F>(
        &self,
        server: &Address,
        mut addresses: Vec<SocketAddr>,
        log_in: impl Fn(SocketAddr) -> F + Send + Sync,
    ) -> Result<T, Vec<E>>
    where
        F: Future<Output = Result<T, E>> + Send,
    {
        let preferred = self.0.lock().get(server).map(|(address, _)| *address);
        addresses.sort_by_key(|address| Some(*address) != preferred);
        let log_in = &log_in;
        let attempt = |address| async move { log_in(address).await.map(|answer| (address, answer)) };
        let attempts = addresses.into_iter().map(attempt).collect();
        let (address, answer) = first_success(attempts, LOGIN_DELAY).await?;
        if Some(address) != preferred {
            self.0.lock().insert(server.clone(), (address, Instant::now()));
        }
        Ok(answer)
    }

    /// Stops preferring an address of this server if it was chosen long ago.
    pub(crate) fn expire(&self, server: &Address) {
        self.0.lock().retain(|other, (_, since)| other != server || since.elapsed() < PREFER_FOR);
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn bad_addresses_are_passed_over_and_avoided_for_a_while() {
        let (addresses, server) = (Addresses::default(), Address::new("db", 0));
        for (pause, expected) in [(0, &[1, 2, 3][..]), (20, &[3]), (20, &[1, 2, 3])] {
            sleep(Duration::from_secs(pause)).await;
            addresses.expire(&server);
            let tried = &Mutex::new(Vec::new());
            let log_in = |address: SocketAddr| async move {
                tried.lock().push(address.port());
                match address.port() {
                    1 => pending().await,
                    2 => Err(()),
                    _ => Ok(()),
                }
            };
            let all = (1..=4).map(|port| SocketAddr::from(([127, 0, 0, 1], port))).collect();
            addresses.first_answer(&server, all, log_in).await.unwrap();
            assert_eq!(*tried.lock(), expected);
        }
    }
}
