//! Tests the rules of sessions: the replicated table alone, and joined with clients.

mod joined;
mod support;
mod table;
