//! What all commands share: help, arguments and output.

mod arguments;
mod escaping;
mod server_lists;
mod stderr;
