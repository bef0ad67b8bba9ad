//! What commands print: values, tables and events on standard output, and messages on standard error.

pub(crate) mod clients;
pub(crate) mod lines;
pub(crate) mod sizes;
pub(crate) mod stderr;
pub mod table;
pub(crate) mod text;
