use std::{
    collections::HashMap,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use lock_core::backend::Mutex;

/// What the server's answers have shown about the user's permissions and the namespace.
#[derive(Debug, Default)]
pub(crate) struct Access {
    /// Maps each verb that the server has allowed to the Lease for which it was last allowed. The Lease's name is empty
    /// for verbs such as `list`, which apply to no particular Lease.
    allowed: Mutex<HashMap<&'static str, String>>,
    is_namespace_checked: AtomicBool,
}

impl Access {
    pub(crate) fn allowed(&self, verb: &'static str, lease: &str) {
        lease.clone_into(self.allowed.lock().entry(verb).or_default());
    }

    /// Returns the Lease for which the verb was last allowed, or `None` if the verb has never been allowed.
    pub(crate) fn last_allowed(&self, verb: &str) -> Option<String> {
        self.allowed.lock().get(verb).cloned()
    }

    /// Records that the namespace exists, or that the user lacks the permission to check that.
    pub(crate) fn namespace_checked(&self) {
        self.is_namespace_checked.store(true, Relaxed);
    }

    pub(crate) fn is_namespace_checked(&self) -> bool {
        self.is_namespace_checked.load(Relaxed)
    }
}
