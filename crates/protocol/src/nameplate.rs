//! Cluster names, and the *nameplate* frame in which a process reports the name of its cluster (U6).
//!
//! The name needs a separate frame because no fields can be added to the handshake. The frame has two uses:
//!
//! - As the first frame on a connection, it asks for the server's nameplate. The server responds and keeps
//!   waiting for a handshake.
//! - A server that has a cluster name responds to another server's handshake with its nameplate. It
//!   doesn't act on the handshake until it has received the other server's nameplate.

use alloc::format;
use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::ids::{BootNonce, ClusterId};

/// The maximum length of a cluster name, in bytes.
const NAME_BYTES: usize = 128;

/// Validates a cluster name that a user entered, and normalizes it by trimming whitespace and converting it
/// to lowercase.
///
/// # Errors
/// If the name is invalid, returns a message that explains the problem and how to fix it.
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

/// A frame that identifies the sender's process and cluster. A client sends the default value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Nameplate {
    /// The cluster name in the sender's settings, if any.
    pub name: Option<String>,
    /// The ID of the cluster that the sender's data directory belongs to, if any.
    pub cluster: Option<ClusterId>,
    /// Identifies the sender's process, so that a server with two addresses is only counted once.
    pub process: Option<BootNonce>,
    /// The ID of a different cluster that most of the sender's seeds belong to, if there is one (U7).
    pub outnumbered_by: Option<ClusterId>,
}

impl Nameplate {
    /// Returns whether the name, if there is one, is valid and normalized.
    pub(crate) fn is_valid(&self) -> bool {
        self.name.as_ref().is_none_or(|name| parse_name(name).as_ref() == Ok(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::GroupId;
    use crate::codec::Frame;

    #[test]
    fn names_as_people_write_them() {
        assert_eq!(parse_name(" Shop/EU-1\r\n").unwrap(), "shop/eu-1");
        for wrong in ["", " ", "a b", "\"shop\"", "$(NAME)", "a\u{200b}", &"a".repeat(NAME_BYTES + 1)] {
            assert!(parse_name(wrong).is_err(), "{wrong}");
            let plate = Nameplate { name: Some(wrong.into()), ..Nameplate::default() };
            assert!(Frame::decode(&Frame::Nameplate(plate).encode(GroupId::DEFAULT)).is_err());
        }
    }
}
