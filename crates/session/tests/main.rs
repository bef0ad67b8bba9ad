//! Tests the rules of the replicated session table in isolation. The engine's tests cover the table together
//! with real clients.

mod support;
mod table;
