//! What commands print: values, tables and events on standard output, and messages on standard error.

pub(crate) mod clients;
pub(crate) mod durations;
pub(crate) mod sizes;
pub(crate) mod stderr;
pub mod table;
pub(crate) mod text;
pub(crate) mod warnings;
