//! Tests the rules of the replicated session table. The engine's tests join the table with clients.

mod support;
mod table;
