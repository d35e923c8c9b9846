/// Implements `Backend` for a wrapper around another backend: `forward_backend!(impl for Outer, self => self.0)`.
///
/// The calling crate needs `async-trait`.
#[doc(hidden)]
#[macro_export]
macro_rules! forward_backend {
    (impl$([$($bounds:tt)*])? for $outer:ty, $this:ident => $inner:expr) => {
        const _: () = {
            use async_trait::async_trait;
            use $crate::{
                FencingToken, Name, Result,
                backend::{
                    Attempt, Backend, Claim, Owner, RecordNotification, RecordWrite, Release, Renewal, ServerInfo,
                    Written,
                },
                guarantees::Guarantees,
                state::{LockStatus, Record},
            };

            #[async_trait]
            #[deny(clippy::missing_trait_methods)]
            impl$(<$($bounds)*>)? Backend for $outer {
                fn guarantees(&$this) -> Guarantees {
                    $inner.guarantees()
                }
                async fn ready(&$this, name: &Name) -> Result<()> {
                    $inner.ready(name).await
                }
                async fn acquire(&$this, claim: &Claim) -> Result<Attempt> {
                    $inner.acquire(claim).await
                }
                async fn renew(&$this, claim: &Claim) -> Result<Renewal> {
                    $inner.renew(claim).await
                }
                async fn release(&$this, claim: &Claim) -> Result<Release> {
                    $inner.release(claim).await
                }
                async fn read_record(&$this, name: &Name, key: &str) -> Result<Option<Record>> {
                    $inner.read_record(name, key).await
                }
                async fn watch_record(&$this, name: &Name, key: &str) -> Result<Option<RecordNotification>> {
                    $inner.watch_record(name, key).await
                }
                async fn write_record(&$this, claim: &Claim, write: &RecordWrite) -> Result<Written> {
                    $inner.write_record(claim, write).await
                }
                async fn record_keys(&$this, name: &Name) -> Result<Vec<String>> {
                    $inner.record_keys(name).await
                }
                async fn scan_record_keys(&$this, names: &[Name]) -> Result<Option<Vec<(Name, String)>>> {
                    $inner.scan_record_keys(names).await
                }
                async fn raise_token(&$this, name: &Name, floor: FencingToken) -> Result<()> {
                    $inner.raise_token(name, floor).await
                }
                async fn status(&$this, name: &Name) -> Result<LockStatus> {
                    $inner.status(name).await
                }
                async fn names(&$this, prefix: &str) -> Result<Vec<Name>> {
                    $inner.names(prefix).await
                }
                async fn evict(&$this, name: &Name, owner: Owner) -> Result<bool> {
                    $inner.evict(name, owner).await
                }
                async fn server_info(&$this) -> Result<ServerInfo> {
                    $inner.server_info().await
                }
                async fn close(&$this) {
                    $inner.close().await;
                }
            }
        };
    };
}
