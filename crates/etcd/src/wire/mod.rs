//! etcd's messages in protobuf and JSON, and a small gRPC client. This module is public only so that `xtask`
//! can use it.

pub mod client;
pub mod json;
#[macro_use]
mod table;
pub mod messages;
