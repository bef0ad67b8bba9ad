//! Messages between servers with automatic roles, which start from seeds and let the leader choose their
//! roles.
//!
//! None of these messages is replicated. The leader carries out its decisions as ordinary membership changes.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec::{self, FrameBuffer};
use crate::ids::{Address, GroupId, ServerId};
use crate::kinds::AUTOPILOT;
use crate::limits;

/// The maximum length of a zone name, in bytes.
pub const ZONE_BYTES: usize = 128;
/// The maximum number of seed addresses that a server uses. This also limits how many senders of `Discover`
/// requests a server remembers while it has no data.
pub const SEEDS: usize = 256;

/// Whether a server plans to keep running.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Intent {
    /// The server plans to keep running.
    #[default]
    Stay,
    /// The server is shutting down, and may restart later.
    Stop,
    /// The server is leaving the cluster permanently.
    Leave,
}

/// The information about a server that the leader needs in order to choose that server's role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// The desired number of voters, according to the server's settings.
    pub voters: u8,
    /// The server's zone (its failure domain), or an empty string if it has none.
    pub zone: String,
    /// Whether the server plans to keep running, stop or leave.
    pub intent: Intent,
}

/// What a server knows about its own disk and those of the other members.
///
/// This data is appended to the [`Profile`] in the same frame.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disks {
    /// Whether the sender loses its data when it stops.
    pub is_ephemeral: bool,
    /// The other members that are known to have persistent disks. The sender passes this on because a stopped
    /// member can't describe its own disk to a new server.
    pub lasting: Vec<ServerId>,
    /// The sender's `mixed-disks` setting, which follows the other fields in the frame.
    #[serde(skip)]
    pub allows_mixed: bool,
}

/// The response that a server without any data sends to a `Discover` request. Such servers use these
/// responses to decide whether to form a new cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Discovery {
    /// The address that the responding server advertises.
    pub address: Address,
    /// The desired number of voters, according to the responding server's settings.
    pub voters: u8,
    /// `true` if the responding server won't form a new cluster, either because it knows of an existing one
    /// or because its settings forbid it.
    pub expects_cluster: bool,
    /// The responding server's seeds, and the servers that sent it a `Discover` request.
    pub known: Vec<Address>,
}

/// The leader's view of one member, including the change that the leader plans for that member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outlook {
    /// The member's ID.
    pub server: ServerId,
    /// The member's zone. Empty if the member has no zone or hasn't reported it.
    pub zone: String,
    /// Whether the leader chooses the member's role automatically.
    pub is_managed: bool,
    /// A description of the next planned change, such as `becomes a voter in 12s`. Empty if none is planned.
    pub next: String,
}

/// A message between servers with automatic roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// The sender's profile. A member sends it right after the handshake on each connection that it opens to
    /// another member, and a joining server sends it before each join request. A server that is shutting down
    /// resends it at every heartbeat.
    Profile(Profile, #[serde(skip)] Option<Disks>),
    /// The leader tells a server that is shutting down that it may exit now, because waiting longer wouldn't
    /// help the cluster.
    Release,
    /// Asks for the receiver's [`Discovery`]. Servers that have no data yet send this to each other. Contains
    /// the sender's address.
    Discover(Address),
    /// The response to `Discover`.
    Discovered(Discovery),
    /// The leader's response to a join request while the member list is full. Contains the leader's ID.
    ListIsFull(ServerId),
    /// The leader's response to a join request from a server that has an ephemeral disk and doesn't allow
    /// mixed disks, while every member has a persistent disk.
    AllPersistent,
}

impl Message {
    pub(crate) fn encode_in(&self, out: &mut FrameBuffer, group: GroupId) -> Bytes {
        let Message::Profile(_, Some(disks)) = self else { return out.frame(AUTOPILOT, group, self, &[]) };
        out.frame(AUTOPILOT, group, &(self, disks), &[&[u8::from(disks.allows_mixed)]])
    }

    /// Reads the disk information that follows a profile in the `rest` of the header and in the `tail`. It is
    /// ignored if it is malformed or lists too many members.
    pub(crate) fn with_disks(self, rest: &Bytes, tail: &[u8]) -> Self {
        let Message::Profile(profile, _) = self else { return self };
        let allows_mixed = match tail.first() {
            Some(0) => false,
            Some(1) => true,
            _ => return Message::Profile(profile, None),
        };
        let disks = codec::take_from_bytes(rest).ok().map(|(disks, _)| Disks { allows_mixed, ..disks });
        Message::Profile(profile, disks.filter(|disks| disks.lasting.len() <= limits::MEMBERS))
    }

    pub(crate) fn is_within_limits(&self) -> bool {
        let is_count = |voters: u8| (1..=limits::VOTERS).contains(&voters.into());
        match self {
            Message::Profile(profile, _) => is_count(profile.voters) && profile.zone.len() <= ZONE_BYTES,
            Message::Release | Message::ListIsFull(_) | Message::AllPersistent => true,
            Message::Discover(address) => !address.is_too_long(),
            Message::Discovered(Discovery { address, voters, known, .. }) => {
                let addresses_fit = !known.iter().chain([address]).any(Address::is_too_long);
                is_count(*voters) && known.len() <= 2 * SEEDS && addresses_fit
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Frame;
    use crate::server_message::ServerMessage;

    fn frame(profile: Profile, disks: Option<Disks>) -> Frame {
        Frame::Server(ServerMessage::Autopilot(Message::Profile(profile, disks)))
    }

    #[test]
    fn a_list_of_too_many_disks_is_ignored() {
        let profile = Profile { voters: 3, zone: "z".into(), intent: Intent::Stay };
        let lasting = alloc::vec![ServerId(7); limits::MEMBERS + 1];
        let long = frame(profile.clone(), Some(Disks { is_ephemeral: true, lasting, allows_mixed: false }));
        assert_eq!(Frame::decode(&long.encode(GroupId::DEFAULT)), Ok(frame(profile, None)));
    }

    #[test]
    fn a_profile_beyond_the_limits_is_refused() {
        for (voters, zone) in [(0, 0), (8, 0), (3, ZONE_BYTES + 1)] {
            let profile = Profile { voters, zone: "z".repeat(zone), intent: Intent::Stay };
            assert!(Frame::decode(&frame(profile, None).encode(GroupId::DEFAULT)).is_err());
        }
    }
}
