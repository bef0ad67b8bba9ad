//! Messages between servers with automatic roles, which start from seeds and let the leader choose their
//! roles.
//!
//! None of these messages is replicated. The leader carries out its decisions as ordinary membership changes.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::{Address, GroupId, ServerId};
use crate::kinds::AUTOPILOT;
use crate::{codec, limits};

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
    /// The sender's `mixed-disks` setting, which follows the other fields in the frame. `None` for a server
    /// of version 0.1.6, which has no such setting.
    #[serde(skip)]
    pub allows_mixed: Option<bool>,
}

impl Disks {
    /// Encodes a [`Message::Profile`] frame with this disk information appended.
    #[must_use]
    pub fn encode_behind(&self, profile: Profile) -> Bytes {
        let setting = self.allows_mixed.map(u8::from);
        codec::frame(AUTOPILOT, GroupId::DEFAULT, &(Message::Profile(profile), self), &[setting.as_slice()])
    }

    /// Decodes the disk information that follows a profile. Returns `None` if the frame has none, or if it
    /// lists too many members.
    #[must_use]
    pub fn decode(frame: &Bytes) -> Option<Self> {
        let ((message, mut disks), rest): ((Message, Disks), _) = codec::later_frame(AUTOPILOT, frame)?;
        disks.allows_mixed = rest.first().map(|setting| *setting != 0);
        (matches!(message, Message::Profile(_)) && disks.lasting.len() <= limits::MEMBERS).then_some(disks)
    }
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
    Profile(Profile),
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
    /// Encodes the frame.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::frame(AUTOPILOT, GroupId::DEFAULT, self, &[])
    }

    /// Decodes a frame, or returns `None` if it has a different type or exceeds a limit. Any fields that a
    /// newer version appends are ignored.
    #[must_use]
    pub fn decode(frame: &Bytes) -> Option<Self> {
        let (message, _): (Message, _) = codec::later_frame(AUTOPILOT, frame)?;
        message.is_within_limits().then_some(message)
    }

    fn is_within_limits(&self) -> bool {
        let is_count = |voters: u8| (1..=limits::VOTERS).contains(&voters.into());
        match self {
            Message::Profile(profile) => is_count(profile.voters) && profile.zone.len() <= ZONE_BYTES,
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

    #[test]
    fn golden_bytes() {
        let profile = Profile { voters: 3, zone: "z".into(), intent: Intent::Leave };
        let known = alloc::vec![Address::new("b")];
        let discovery = Discovery { address: Address::new("a"), voters: 5, expects_cluster: true, known };
        let cases: [(Message, &[u8]); 6] = [
            (Message::Profile(profile), b"\x00\x03\x01z\x02"),
            (Message::Release, b"\x01"),
            (Message::Discover(Address::new("a")), b"\x02\x01a"),
            (Message::Discovered(discovery), b"\x03\x01a\x05\x01\x01\x01b"),
            (Message::ListIsFull(ServerId(7)), b"\x04\x07"),
            (Message::AllPersistent, b"\x05"),
        ];
        for (message, header) in cases {
            let frame = message.encode();
            assert_eq!((frame[0], &frame[codec::FIXED..]), (76, header));
            assert!(codec::Frame::decode(&frame).is_err());
            assert_eq!(Message::decode(&frame), Some(message));
        }
    }

    #[test]
    fn disks_follow_a_profile_that_earlier_releases_still_read() {
        let profile = Profile { voters: 3, zone: "z".into(), intent: Intent::Stay };
        let disks = Disks { is_ephemeral: true, lasting: alloc::vec![ServerId(7)], allows_mixed: None };
        let frame = disks.encode_behind(profile.clone());
        assert_eq!(frame[codec::FIXED..], *b"\x00\x03\x01z\x00\x01\x01\x07");
        assert_eq!(Disks::decode(&frame).as_ref(), Some(&disks));
        let disks = Disks { allows_mixed: Some(false), ..disks };
        let frame = disks.encode_behind(profile.clone());
        assert_eq!(frame[codec::FIXED..], *b"\x00\x03\x01z\x00\x01\x01\x07\x00");
        assert_eq!(Disks::decode(&frame).as_ref(), Some(&disks));
        assert_eq!(Message::decode(&frame), Some(Message::Profile(profile.clone())));
        let long = Disks { lasting: alloc::vec![ServerId(7); limits::MEMBERS + 1], ..disks };
        assert_eq!(Disks::decode(&long.encode_behind(profile.clone())), None);
        assert_eq!(Disks::decode(&Message::Profile(profile).encode()), None);
    }

    #[test]
    fn a_profile_beyond_the_limits_is_refused() {
        for (voters, zone) in [(0, 0), (8, 0), (3, ZONE_BYTES + 1)] {
            let profile = Profile { voters, zone: "z".repeat(zone), intent: Intent::Stay };
            assert_eq!(Message::decode(&Message::Profile(profile).encode()), None);
        }
    }
}
