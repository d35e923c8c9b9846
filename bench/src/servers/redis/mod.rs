pub(crate) mod connection;
pub(crate) mod drivers;
#[cfg(feature = "peers")]
pub(crate) mod peers;
pub(crate) mod probe;
mod script;
