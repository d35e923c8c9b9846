//! Locks in versioned documents, for the backends of polylock, a distributed-lock library.
