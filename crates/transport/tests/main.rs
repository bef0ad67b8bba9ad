//! Tests the in-process network, and the table of connections.

mod conformance;
mod links;
