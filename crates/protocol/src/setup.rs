//! A server's version and settings, which an operator can compare with those of the other servers.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::autopilot::Outlook;
use crate::codec;
use crate::comparison::Difference;
use crate::ids::{GroupId, ServerId};
use crate::kinds::{SETUP, SETUP_REQUEST};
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
    /// such member is available. Servers older than 0.1.6 send none.
    #[doc(hidden)]
    #[serde(skip)]
    pub held_votes: Vec<ServerId>,
}

impl Setup {
    /// Returns the frame that asks a server for its version and settings.
    #[must_use]
    pub fn request() -> Bytes {
        codec::frame(SETUP_REQUEST, GroupId::DEFAULT, &(), &[])
    }

    /// Returns `true` if `frame` is the [request](Setup::request) for a server's version and settings.
    #[must_use]
    pub fn is_request(frame: &[u8]) -> bool {
        frame.first() == Some(&SETUP_REQUEST) && *frame == Self::request()
    }

    /// Encodes the version and settings as a response frame.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let tail = (&self.differences, &self.slow_calls, &self.outlooks, &self.load);
        if !self.held_votes.is_empty() {
            codec::frame(SETUP, GroupId::DEFAULT, &(self, tail, &self.sides, &self.held_votes), &[])
        } else if !self.sides.is_empty() {
            codec::frame(SETUP, GroupId::DEFAULT, &(self, tail, &self.sides), &[])
        } else if tail == (&Vec::new(), &Vec::new(), &Vec::new(), &Load::default()) {
            codec::frame(SETUP, GroupId::DEFAULT, self, &[])
        } else {
            codec::frame(SETUP, GroupId::DEFAULT, &(self, tail), &[])
        }
    }

    /// Decodes a response frame, or returns `None` if `frame` is a different type of frame.
    ///
    /// Any fields that a newer version appends are ignored.
    #[must_use]
    pub fn decode(frame: &Bytes) -> Option<Self> {
        let (setup, rest) = codec::later_frame(SETUP, frame)?;
        let ((differences, slow_calls, outlooks, load), rest) =
            codec::take_from_bytes(&rest).unwrap_or_default();
        let (sides, rest) = codec::take_from_bytes(&rest).unwrap_or_default();
        let (held_votes, _) = codec::take_from_bytes(&rest).unwrap_or_default();
        Some(Setup { differences, slow_calls, outlooks, load, sides, held_votes, ..setup })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Frame;

    #[test]
    fn golden_bytes_that_earlier_versions_do_not_take_for_something_else() {
        assert_eq!(Setup::request()[..], [47, 0, 0, 0, 0, 0, 0, 0, 0]);
        let setup = Setup {
            version: "1".into(),
            levels: [("map".into(), 7)].into(),
            settings: [("a".into(), "b".into())].into(),
            differences: Vec::new(),
            slow_calls: Vec::new(),
            outlooks: Vec::new(),
            load: Load::default(),
            sides: BTreeMap::new(),
            held_votes: Vec::new(),
        };
        assert_eq!(setup.encode()[..], *b"E\0\0\0\0\x0d\0\0\0\x011\x01\x03map\x07\x01\x01a\x01b");
        assert!(Setup::is_request(&Setup::request()) && !Setup::is_request(&setup.encode()));
        assert!(Frame::decode(&Setup::request()).is_err() && Frame::decode(&setup.encode()).is_err());
        assert_eq!(Setup::decode(&Setup::request()), None);
        assert_eq!(Setup::decode(&setup.encode().slice(..5)), None);
        let grown = Bytes::from([&setup.encode()[..], b"later"].concat());
        assert_eq!(Setup::decode(&grown), Some(setup.clone()));
        let differing = Setup { differences: alloc::vec![Difference::default()], ..setup.clone() };
        assert_eq!(
            differing.encode()[9..],
            [&setup.encode()[9..], &[1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]].concat()
        );
        let slow = Setup { slow_calls: alloc::vec![SlowCall::default()], ..setup.clone() };
        assert_eq!(
            slow.encode()[9..],
            [&setup.encode()[9..], &[0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]].concat()
        );
        assert_eq!(Setup::decode(&slow.encode()), Some(slow));
        let sides = alloc::vec![alloc::vec![ServerId(7)], alloc::vec![ServerId(8)]];
        let split = Setup { sides: [("/".into(), sides)].into(), ..differing.clone() };
        assert_eq!(split.encode()[9..], [&differing.encode()[9..], &[1, 1, b'/', 2, 1, 7, 1, 8]].concat());
        assert_eq!(Setup::decode(&split.encode()), Some(split));
        let held = Setup { held_votes: alloc::vec![ServerId(7)], ..differing.clone() };
        assert_eq!(held.encode()[9..], [&differing.encode()[9..], &[0, 1, 7]].concat());
        assert_eq!(Setup::decode(&held.encode()), Some(held));
        assert_eq!(Setup::decode(&differing.encode()), Some(differing));
    }
}
