//! The frames that a follower uses to ask the leader for a *read index* (§6.4, Q6). The follower must apply
//! the log up to that index before it serves a linearizable read.

use serde::{Deserialize, Serialize};

use crate::ids::Index;

/// A follower's request for a read index. A follower never resends a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadIndexRequest {
    /// A number that identifies the request on its connection.
    pub number: u64,
    /// The follower's commit index.
    pub commit: Index,
}

/// The response to a [`ReadIndexRequest`], which is sent on the same connection as the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadIndexReply {
    /// The number from the request.
    pub number: u64,
    /// The read index, which covers every entry that was committed when the request arrived. `None` if the
    /// responding server isn't the leader.
    pub index: Option<Index>,
}
