//! The ID of a delegated session.
//!
//! The ID contains everything that a gateway needs to know before it contacts the cluster. It consists of 48
//! hexadecimal digits:
//!
//! | Digits | Content |
//! |---|---|
//! | 16 | The session's number |
//! | 4 | A quarter of the session's TTL, in milliseconds |
//! | 24 | The secret |
//! | 4 | A checksum, which detects a mistyped ID |

use std::time::Duration;

use atomix::SessionId;
use atomix::resource::delegation::{Key, digest};

use crate::holding::opening::random;
use crate::json::milliseconds;
use crate::problem::Result;

/// The number of digits before the checksum.
const CHECKED: usize = 44;

pub(super) struct Id {
    pub(super) key: Key,
    /// The session's approximate TTL, capped at about four minutes. Gateways use this value only to choose
    /// their own timeouts.
    pub(super) ttl: Duration,
}

fn checksum(text: &str) -> String {
    let [first, second, ..] = digest(&[text.as_bytes()]);
    format!("{first:02x}{second:02x}")
}

impl Id {
    pub(super) fn make(session: SessionId, ttl: Duration) -> Result<String> {
        let quarter = u16::try_from(milliseconds(ttl / 4)).unwrap_or(u16::MAX).max(1);
        let text = format!("{:016x}{quarter:04x}{:016x}{:08x}", session.0, random()?, random()? >> 32);
        Ok(format!("{text}{}", checksum(&text)))
    }

    /// Parses a session ID. `identity` identifies the caller that sent it. Returns `None` if `id` isn't a
    /// valid ID.
    pub(super) fn read(id: &str, identity: &str) -> Option<Self> {
        let (text, _) = id.split_at_checked(CHECKED).filter(|(text, sum)| checksum(text) == *sum)?;
        let number = |digits| u64::from_str_radix(text.get(digits)?, 16).ok();
        let key = Key {
            session: SessionId(number(0..16)?),
            secret: digest(&[id.as_bytes()]),
            caller: digest(&[id.as_bytes(), identity.as_bytes()]),
        };
        Some(Id { key, ttl: Duration::from_millis(4 * number(16..20)?) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gateways of different versions must read the same id alike.
    #[test]
    fn golden_id() {
        let id = Id::read("000000000000000709c4abababababababababababab38f6", "token t").unwrap();
        assert_eq!((id.key.session, id.ttl), (SessionId(7), Duration::from_secs(10)));
        assert_eq!([id.key.secret[0], id.key.caller[0]], [48, 223]);
        assert!(Id::read(&"0".repeat(48), "").is_none());
        let made = Id::make(SessionId(u64::MAX), Duration::from_hours(1)).unwrap();
        assert_eq!(Id::read(&made, "").unwrap().ttl, Duration::from_millis(262_140));
    }
}
