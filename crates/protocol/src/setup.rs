//! A server's version and settings, which an operator can compare with those of the other servers.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::autopilot::Outlook;
use crate::codec::{self, FrameBuffer};
use crate::comparison::Difference;
use crate::ids::{GroupId, ServerId};
use crate::kinds::SETUP;
use crate::load::Load;
use crate::slow_call::SlowCall;

/// The version and settings of a server.
///
/// Requesting this information requires the `manage` permission at `/`, but doesn't need a session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Setup {
    /// The version of Atomix that the server runs.
    pub version: String,
    /// The highest operation number that the server supports for each resource type.
    pub levels: BTreeMap<String, u16>,
    /// The settings that should be the same on all servers, keyed by their command-line names.
    pub settings: BTreeMap<String, String>,
    /// The diverged copies of resources that the server found while it was the leader.
    #[doc(hidden)]
    #[serde(skip)]
    pub differences: Vec<Difference>,
    /// The slowest recent calls into resources' code.
    #[doc(hidden)]
    #[serde(skip)]
    pub slow_calls: Vec<SlowCall>,
    /// The leader's plans for each member. Empty unless the server is the leader of a cluster with automatic
    /// roles.
    #[doc(hidden)]
    #[serde(skip)]
    pub outlooks: Vec<Outlook>,
    /// The busiest clients and resources at this server.
    #[doc(hidden)]
    #[serde(skip)]
    pub load: Load,
    /// For each path in `differences`, the groups of members whose copies match each other.
    #[doc(hidden)]
    #[serde(skip)]
    pub sides: BTreeMap<String, Vec<Vec<ServerId>>>,
    /// The stopped voters that haven't been replaced because the replacement needs a persistent disk and no
    /// such member is available.
    #[doc(hidden)]
    #[serde(skip)]
    pub held_votes: Vec<ServerId>,
}

impl Setup {
    /// Encodes the response frame. The fields that later versions added follow the others in the header, and
    /// are left out if they are empty.
    pub(crate) fn encode_in(&self, out: &mut FrameBuffer, group: GroupId) -> Bytes {
        let added = (&self.differences, &self.slow_calls, &self.outlooks, &self.load);
        if !self.held_votes.is_empty() {
            out.frame(SETUP, group, &(self, added, &self.sides, &self.held_votes), &[])
        } else if !self.sides.is_empty() {
            out.frame(SETUP, group, &(self, added, &self.sides), &[])
        } else if added == (&Vec::new(), &Vec::new(), &Vec::new(), &Load::default()) {
            out.frame(SETUP, group, self, &[])
        } else {
            out.frame(SETUP, group, &(self, added), &[])
        }
    }

    /// Reads the fields that later versions added from the rest of the header.
    pub(crate) fn with_added_fields(self, rest: &Bytes) -> Self {
        let ((differences, slow_calls, outlooks, load), rest) =
            codec::take_from_bytes(rest).unwrap_or_default();
        let (sides, rest) = codec::take_from_bytes(&rest).unwrap_or_default();
        let (held_votes, _) = codec::take_from_bytes(&rest).unwrap_or_default();
        Setup { differences, slow_calls, outlooks, load, sides, held_votes, ..self }
    }
}
