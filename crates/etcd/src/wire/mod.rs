//! etcd's messages in protobuf and in JSON, and a small client. Public only for this project's tasks.

pub mod client;
pub mod json;
#[macro_use]
mod table;
pub mod messages;
