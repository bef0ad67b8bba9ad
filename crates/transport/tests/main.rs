//! Tests the in-process network and the connection table.

mod conformance;
mod links;
