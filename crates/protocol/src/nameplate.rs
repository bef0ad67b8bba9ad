//! The name of a cluster, and the frame in which a process shows it (U6).
//!
//! The handshake can't get a field, so the name has a frame of its own. It has two uses:
//!
//! - As the first frame of a link, it asks for the server's nameplate. The server then still waits for a
//!   handshake. A server before 0.1.4 closes the link instead.
//! - A server with a name answers another server's handshake with its nameplate, from the feature level
//!   [`NAMES`](crate::handshake::NAMES) on. It acts on that handshake only after it has the other's nameplate.

use alloc::format;
use alloc::string::String;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::ids::{BootNonce, ClusterId, GroupId};
use crate::kinds::NAMEPLATE;

/// Maximum length of a cluster's name.
const NAME_BYTES: usize = 128;

/// Reads the name of a cluster as a person has written it. Case and surrounding spaces make no other name.
///
/// # Errors
/// Cause and remedy, if the text is no name.
pub fn parse_name(text: &str) -> Result<String, String> {
    let name = text.trim();
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "-_.:/".contains(character);
    let problem = match name.chars().find(|character| !is_allowed(*character)) {
        Some(character) => format!("contains {character:?}"),
        None if name.is_empty() => "is empty".into(),
        None if name.len() > NAME_BYTES => format!("has {} characters", name.len()),
        None => return Ok(name.to_ascii_lowercase()),
    };
    Err(format!(
        "the cluster's name {problem}: use up to {NAME_BYTES} ASCII letters, digits and `-_.:/`, such as \
         shop-production"
    ))
}

/// The cluster of the sender. A client sends the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Nameplate {
    /// The name in its settings.
    pub name: Option<String>,
    /// The cluster of its data directory.
    pub cluster: Option<ClusterId>,
    /// Its process, so that a server with two addresses counts once.
    pub process: Option<BootNonce>,
    /// The other cluster that has most of its seeds.
    pub outnumbered_by: Option<ClusterId>,
}

impl Nameplate {
    /// Encodes the frame.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::frame(NAMEPLATE, GroupId::DEFAULT, self, &[])
    }

    /// Decodes a frame. `None` if it is another one, or has no valid name. Later versions may add fields at the end.
    #[must_use]
    pub fn decode(frame: &Bytes) -> Option<Self> {
        let (plate, _): (Nameplate, _) = codec::later_frame(NAMEPLATE, frame)?;
        let is_valid = plate.name.as_ref().is_none_or(|name| parse_name(name).as_ref() == Ok(name));
        is_valid.then_some(plate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let plate = Nameplate {
            name: Some("a".into()),
            cluster: Some(ClusterId(7)),
            process: Some(BootNonce(8)),
            outnumbered_by: None,
        };
        assert_eq!(plate.encode()[..], *b"\x0c\0\0\0\0\x08\0\0\0\x01\x01a\x01\x07\x01\x08\0");
        assert!(codec::Frame::decode(&plate.encode()).is_err());
        assert_eq!(Nameplate::decode(&plate.encode()), Some(plate));
    }

    #[test]
    fn names_as_people_write_them() {
        assert_eq!(parse_name(" Shop/EU-1\r\n").unwrap(), "shop/eu-1");
        for wrong in ["", " ", "a b", "\"shop\"", "$(NAME)", "a\u{200b}", &"a".repeat(NAME_BYTES + 1)] {
            assert!(parse_name(wrong).is_err(), "{wrong}");
            let plate = Nameplate { name: Some(wrong.into()), ..Nameplate::default() };
            assert_eq!(Nameplate::decode(&plate.encode()), None);
        }
    }
}
