//! S3 as a backend of polylock, a distributed-lock library.
