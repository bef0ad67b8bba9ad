//! The frames for *spare connections* (S18). In a large cluster, clients keep idle connections to the voters
//! other than the leader, so that they can fail over without a new handshake.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::Address;
use crate::ids::{ServerId, Term};

/// The frame in which the leader tells a client which servers to keep connections to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// The leader's term.
    pub term: Term,
    /// The number of sessions in the cluster, which tells the client how many others will reconnect after a
    /// failover.
    pub sessions: u32,
    /// The leader and the voters that it can reach. Empty if clients no longer need spare connections.
    pub voters: Vec<(ServerId, Address)>,
}

/// The frame that a new leader sends on each spare connection, to tell the client to attach its session
/// there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// The new leader's term.
    pub term: Term,
}
