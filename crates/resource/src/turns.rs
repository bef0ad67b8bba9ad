//! Turns for updates that read a key, compute its next value, and write it if the key is unchanged.
//!
//! Of n such updates at a time only one succeeds. If the others just retried, the writes would grow with
//! n², and a slow caller might never succeed. So updates wait in two queues, both in order of arrival:
//!
//! - The updates of one client wait for each other at the client ([`Updates`]).
//! - An update whose write has failed asks the servers for a turn ([`Turns`]). While a key has turns, the
//!   read of each further update says so, and that update asks for a turn too. A key without contention costs
//!   one read and one write.
//!
//! Turns are advice. The condition of the write alone keeps an update from being lost, and other writes
//! ignore turns. So a turn can be taken from a caller that is stuck. Servers without turns leave the client
//! to pause for a random, growing time.

pub use crate::client::turns::{TakesTurns, Update, Updates};
pub use crate::state::turns::Turns;
pub use crate::wire::turns::{KeyHash, Turn, TurnRequest};
