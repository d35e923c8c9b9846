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

/// How long an address that has accepted a login is tried first. Afterwards, the resolver's order applies again.
const PREFER_FOR: Duration = Duration::from_secs(30);

/// Remembers which address of each server has accepted a login, and since when.
#[derive(Debug, Default)]
pub(crate) struct Addresses(Mutex<HashMap<Address, (SocketAddr, Instant)>>);

impl Addresses {
    /// Returns the first successful login, or else the server's refusal, or else all errors.
    ///
    /// `log_in` reports a refusal as `Ok(Err(…))`. As in libpq, no further address is tried after that. A login that
    /// has already begun may still succeed, because a server can accept a user over IPv4 and refuse the same user over
    /// IPv6.
    pub(crate) async fn first_answer<T: Send, E: Send, F>(
        &self,
        server: &Address,
        mut addresses: Vec<SocketAddr>,
        log_in: impl Fn(SocketAddr) -> F + Send + Sync,
    ) -> Result<Result<T, E>, Vec<E>>
    where
        F: Future<Output = Result<Result<T, E>, E>> + Send,
    {
        let preferred = self.0.lock().get(server).map(|(address, _)| *address);
        addresses.sort_by_key(|address| Some(*address) != preferred);
        let (log_in, refusal) = (&log_in, &Mutex::new(None));
        let attempt = |address| async move {
            if refusal.lock().is_some() {
                return Err(None);
            }
            match log_in(address).await.map_err(Some)? {
                Ok(opened) => Ok((address, Ok(opened))),
                Err(error) => {
                    *refusal.lock() = Some(error);
                    Err(None)
                }
            }
        };
        let attempts = addresses.into_iter().map(attempt).collect();
        let (address, answer) = match first_success(attempts, LOGIN_DELAY).await {
            Ok(accepted) => accepted,
            Err(errors) => {
                return refusal.lock().take().map(Err).ok_or_else(|| errors.into_iter().flatten().collect());
            }
        };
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
                    _ => Ok(Ok(())),
                }
            };
            let all = (1..=4).map(|port| SocketAddr::from(([127, 0, 0, 1], port))).collect();
            addresses.first_answer(&server, all, log_in).await.unwrap().unwrap();
            assert_eq!(*tried.lock(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_ends_the_search_but_not_a_slow_login() {
        let (addresses, server) = (Addresses::default(), Address::new("db", 0));
        for (slow, expected) in [(Err("timed out"), Err("refused")), (Ok(Ok(())), Ok(()))] {
            let log_in = |address: SocketAddr| async move {
                match address.port() {
                    1 => sleep(2 * LOGIN_DELAY).await,
                    2 => return Ok(Err("refused")),
                    _ => panic!("a login began after a refusal"),
                }
                slow
            };
            let all = (1..=3).map(|port| SocketAddr::from(([127, 0, 0, 1], port))).collect();
            assert_eq!(addresses.first_answer(&server, all, log_in).await, Ok(expected));
        }
    }
}
