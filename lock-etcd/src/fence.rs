use async_trait::async_trait;
use etcd_client::{Client, Compare, CompareOp, GetOptions, KeyValue, Txn, TxnOp, TxnOpResponse};
use lock_core::{Error, ErrorKind, Guard, Result};

use crate::{EtcdOptions, connection::error, queue, stored_claim::StoredClaim};

/// Makes your own etcd transactions conditional on holding a lock, like `Mutex.IsOwner` in etcd's Go client.
///
/// The lock and your data must be in the same cluster. This trait is sealed, and only [`Guard`] implements it.
///
/// ```no_run
/// # mod polylock { pub use lock_core::*; pub mod backend { pub use lock_etcd as etcd; } }
/// use etcd_client::{Client, Txn, TxnOp};
/// use polylock::backend::etcd::{EtcdOptions, Fence};
///
/// # type Error = Box<dyn std::error::Error>;
/// # async fn example(guard: lock_core::Guard, mut client: Client, options: EtcdOptions) -> Result<(), Error> {
/// let is_held = guard.fence(&client, &options).await?;
/// let write = Txn::new().when(is_held).and_then([TxnOp::put("orders/42", "charged", None)]);
/// if !client.txn(write).await?.succeeded() {
///     return Err("the lock was lost, so nothing was written".into());
/// }
/// # Ok(()) }
/// ```
#[async_trait]
pub trait Fence: sealed::Sealed {
    /// Returns conditions for [`Txn::when`] that are true for as long as this guard has its lock on the server.
    ///
    /// This reads the lock's key once with `client`, under the prefix in `options`. You can use the conditions in any
    /// number of transactions, and add your own.
    ///
    /// The conditions stay true for an evicted holder until its key is released or expires, because nobody can take its
    /// place before that. They are true for every holder of a shared lock or a semaphore, so they do not protect those
    /// holders from each other.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::Lost`] if the guard has no key in this cluster under this prefix, [`ErrorKind::Denied`] if
    /// the client may not read the lock's keys, and [`ErrorKind::Unavailable`] if the request fails. Only the client's
    /// own timeout applies.
    ///
    /// # Cancel safety
    ///
    /// This method only reads, so dropping the future has no effect.
    async fn fence(&self, client: &Client, options: &EtcdOptions) -> Result<Vec<Compare>>;
}

#[async_trait]
impl Fence for Guard {
    async fn fence(&self, client: &Client, options: &EtcdOptions) -> Result<Vec<Compare>> {
        let keys = options.prefix.possible_keys(self.name(), self.owner());
        let reads = keys.map(|key| TxnOp::get(key, Some(GetOptions::new().with_prefix())));
        let answer = client.kv_client().txn(Txn::new().and_then(reads)).await;
        let answer = answer.map_err(|failed| error::from_driver("a read", &failed))?;
        let is_own = |key: &KeyValue| {
            queue::token(key) == self.fencing_token().value()
                && StoredClaim::parse(key.value()).is_some_and(|claim| claim.owner == self.owner())
        };
        let own = answer.op_responses().into_iter().find_map(|read| match read {
            TxnOpResponse::Get(mut read) => read.take_kvs().into_iter().find(is_own),
            _ => None,
        });
        let own = own.ok_or_else(|| {
            let name = self.name().as_str();
            let text =
                format!("the lock {name:?} was lost, or is not in this etcd cluster under this prefix");
            Error::new(ErrorKind::Lost, text)
        })?;
        // Compare the owner too, because revisions repeat after a restore. The bounds match only the start of the
        // value, because an eviction changes its end.
        let [lower, upper] = StoredClaim::bounds(self.owner());
        Ok(vec![
            Compare::create_revision(own.key(), CompareOp::Equal, own.create_revision()),
            Compare::value(own.key(), CompareOp::Greater, lower),
            Compare::value(own.key(), CompareOp::Less, upper),
        ])
    }
}

mod sealed {
    #[allow(unnameable_types, reason = "so that methods can be added to `Fence`")]
    pub trait Sealed {}

    impl Sealed for lock_core::Guard {}
}
