//! Messages between servers that start from seeds, and whose leader manages their roles.
//!
//! They go only to servers with the feature level [`UPGRADES`](crate::handshake::UPGRADES). None of them is
//! replicated: the leader's decisions are ordinary changes of the configuration, which all releases apply.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::{Address, GroupId, ServerId};
use crate::kinds::AUTOPILOT;
use crate::{codec, limits};

/// Maximum length of a zone name in bytes.
pub const ZONE_BYTES: usize = 128;
/// Maximum number of addresses that a server takes from its seeds, and most that it remembers of other empty servers.
pub const SEEDS: usize = 256;

/// What a server is about to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Intent {
    /// It keeps running.
    #[default]
    Stay,
    /// It stops, and may start again.
    Stop,
    /// It leaves the cluster for good.
    Leave,
}

/// What the leader must know of a server to choose its role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// The number of voters in its settings.
    pub voters: u8,
    /// Its failure domain. Empty if it has none.
    pub zone: String,
    /// What it is about to do.
    pub intent: Intent,
}

/// What a server knows of disks. It follows the [`Profile`] in the same frame, where servers before 0.1.5 ignore it.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disks {
    /// Whether its own data is lost when it stops.
    pub is_ephemeral: bool,
    /// The other members whose disks last. A member that has stopped can't tell that to a new server.
    pub lasting: Vec<ServerId>,
}

impl Disks {
    /// Encodes the frame of a [`Message::Profile`] with this addition.
    #[must_use]
    pub fn encode_behind(&self, profile: Profile) -> Bytes {
        codec::frame(AUTOPILOT, GroupId::DEFAULT, &(Message::Profile(profile), self), &[])
    }

    /// Decodes the addition to a profile. `None` if the frame has none, or it exceeds a limit.
    #[must_use]
    pub fn decode(frame: &Bytes) -> Option<Self> {
        let ((message, disks), _): ((Message, Disks), _) = codec::later_frame(AUTOPILOT, frame)?;
        (matches!(message, Message::Profile(_)) && disks.lasting.len() <= limits::MEMBERS).then_some(disks)
    }
}

/// What an empty server knows when another one asks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Discovery {
    /// The address that it advertises.
    pub address: Address,
    /// The number of voters in its settings.
    pub voters: u8,
    /// Whether it has met a cluster, or its settings forbid a new one.
    pub expects_cluster: bool,
    /// Its seeds, and the servers that have asked it.
    pub known: Vec<Address>,
}

/// What a leader knows of a member, and what it will do if nothing else changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outlook {
    /// The member.
    pub server: ServerId,
    /// Its zone. Empty if it has none, or has not reported one.
    pub zone: String,
    /// Whether the leader chooses its role.
    pub is_managed: bool,
    /// Its next change in words, such as `becomes a voter in 12s`. Empty if none is due.
    pub next: String,
}

/// One message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Comes first on each link that the sender dials. A server that wants to stop repeats it.
    Profile(Profile),
    /// The leader's answer to a server that wants to stop: the cluster gains nothing if it waits longer.
    Release,
    /// An empty server at this address asks another one for its [`Discovery`].
    Discover(Address),
    /// The answer.
    Discovered(Discovery),
    /// This leader's answer to a join request while the list of members is full.
    ListIsFull(ServerId),
}

impl Message {
    /// Encodes the frame.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::frame(AUTOPILOT, GroupId::DEFAULT, self, &[])
    }

    /// Decodes a frame. `None` if it is another one, or exceeds a limit. Later versions may add fields at the end.
    #[must_use]
    pub fn decode(frame: &Bytes) -> Option<Self> {
        let (message, _): (Message, _) = codec::later_frame(AUTOPILOT, frame)?;
        message.is_within_limits().then_some(message)
    }

    fn is_within_limits(&self) -> bool {
        let is_count = |voters: u8| (1..=limits::VOTERS).contains(&voters.into());
        match self {
            Message::Profile(profile) => is_count(profile.voters) && profile.zone.len() <= ZONE_BYTES,
            Message::Release | Message::ListIsFull(_) => true,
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
        let cases: [(Message, &[u8]); 5] = [
            (Message::Profile(profile), b"\x00\x03\x01z\x02"),
            (Message::Release, b"\x01"),
            (Message::Discover(Address::new("a")), b"\x02\x01a"),
            (Message::Discovered(discovery), b"\x03\x01a\x05\x01\x01\x01b"),
            (Message::ListIsFull(ServerId(7)), b"\x04\x07"),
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
        let disks = Disks { is_ephemeral: true, lasting: alloc::vec![ServerId(7)] };
        let frame = disks.encode_behind(profile.clone());
        assert_eq!(frame[codec::FIXED..], *b"\x00\x03\x01z\x00\x01\x01\x07");
        assert_eq!(Disks::decode(&frame), Some(disks));
        assert_eq!(Message::decode(&frame), Some(Message::Profile(profile.clone())));
        let long = Disks { is_ephemeral: true, lasting: alloc::vec![ServerId(7); limits::MEMBERS + 1] };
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
