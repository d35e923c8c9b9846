//! Creates, inspects and cleans the schema.

pub(crate) mod publications;
pub(crate) mod setup;
pub(crate) mod unused_rows;
