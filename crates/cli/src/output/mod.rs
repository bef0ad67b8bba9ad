//! Formatting and output. Commands print values, tables and events to standard output, and messages to
//! standard error.

pub(crate) mod clients;
pub(crate) mod durations;
pub(crate) mod sizes;
pub(crate) mod stderr;
pub mod table;
pub(crate) mod terminal;
pub(crate) mod text;
pub(crate) mod warnings;
