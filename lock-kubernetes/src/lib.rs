//! Kubernetes Leases as a backend of polylock, a distributed-lock library.
