//! The messages that tell the cluster which client owns a session, and how busy that client is.
//!
//! A client sends an [`Introduction`] after the handshake. The leader adds its own information and writes the
//! result to the log as a [`Description`]. A follower that answers a session's queries reports them to the
//! leader in a [`QueryCount`].

use alloc::string::String;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::ids::SessionId;

/// The tag of a [`Description`] entry. Lower tags are used by [`SessionEntry`](crate::session::SessionEntry).
const DESCRIPTION: u8 = 11;

/// The maximum length of each string in an [`Introduction`], in bytes. Clients and servers truncate longer
/// strings.
pub const TEXT_BYTES: usize = 200;

/// Opaque bytes in which newer versions can add fields that this version ignores. This is needed because
/// postcard has no optional fields.
pub(crate) type Extension = Bytes;

/// The information that a client reports about itself, so that operators can identify it.
///
/// Servers can't verify this information. A string is empty if the client doesn't know its value.
///
/// ```
/// let mut introduction = atomix_protocol::introduction::Introduction::default();
/// introduction.program = "billing".into();
/// introduction.label = "night shift".into();
/// assert_eq!(introduction.to_string(), r#"program billing, label "night shift""#);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Introduction {
    /// The file name of the client's executable, without its directory or arguments.
    pub program: String,
    /// The host name of the client's machine.
    pub host: String,
    /// The client's process ID.
    pub pid: Option<u32>,
    /// The version of the Atomix library that the client uses.
    pub version: String,
    /// A free-form label that the application chose.
    pub label: String,
    extension: Extension,
}

impl Introduction {
    /// Returns a copy in which each string is truncated to [`TEXT_BYTES`], and any fields from newer versions
    /// are dropped.
    #[must_use]
    pub fn bounded(&self) -> Self {
        Introduction {
            program: cut(&self.program).into(),
            host: cut(&self.host).into(),
            pid: self.pid,
            version: cut(&self.version).into(),
            label: cut(&self.label).into(),
            extension: Extension::new(),
        }
    }
}

/// Formats the program, host, process ID and label on one line, omitting any that are unknown.
impl fmt::Display for Introduction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        let mut field = |name: &str, value: &dyn fmt::Display| {
            write!(f, "{}{name} {value}", core::mem::replace(&mut separator, ", "))
        };
        if !self.program.is_empty() {
            field("program", &quoted(&self.program))?;
        }
        if !self.host.is_empty() {
            field("host", &quoted(&self.host))?;
        }
        if let Some(pid) = self.pid {
            field("pid", &pid)?;
        }
        if !self.label.is_empty() {
            field("label", &quoted(&self.label))?;
        }
        Ok(())
    }
}

/// Truncates a string to at most [`TEXT_BYTES`] bytes, without splitting a character.
#[must_use]
pub fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES)]
}

/// Formats a string from a client so that it appears as a single word in the output.
///
/// Anything other than a simple name is quoted and escaped, so that it can't be mistaken for another field,
/// column or line.
///
/// ```
/// use atomix_protocol::introduction::quoted;
///
/// assert_eq!(quoted("web-1.example.org").to_string(), "web-1.example.org");
/// assert_eq!(quoted("a), \"b\n").to_string(), r#""a), \"b\n""#);
/// ```
pub fn quoted(text: &str) -> impl fmt::Display + '_ {
    let is_simple = text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.chars().all(|character| character.is_ascii_alphanumeric() || "-_./:@+".contains(character));
    fmt::from_fn(move |f| if is_simple { f.write_str(text) } else { write!(f, "{text:?}") })
}

/// A log entry that describes a session's client. Only the first description of each session takes effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Description {
    /// The ID of the session.
    pub session: SessionId,
    /// The client's address as the leader saw it, without the port. Empty if the transport doesn't provide
    /// one.
    pub address: String,
    /// What the client reported about itself, if it reported anything.
    pub reported: Option<Introduction>,
}

impl Description {
    /// Creates a description, truncating any strings that are too long.
    #[must_use]
    pub fn new(session: SessionId, address: &str, reported: Option<&Introduction>) -> Self {
        Description { session, address: cut(address).into(), reported: reported.map(Introduction::bounded) }
    }

    /// Encodes the payload of the entry.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::tagged(DESCRIPTION, self, &[])
    }

    /// Decodes the payload of a log entry, or returns `None` if the entry isn't a description.
    #[must_use]
    pub fn decode(payload: &Bytes) -> Option<Self> {
        codec::from_bytes(payload.strip_prefix(&[DESCRIPTION])?).ok()
    }
}

/// The frame in which a follower reports how many queries it received from a session, so that the leader can
/// calculate the session's request rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueryCount {
    /// The ID of the session.
    pub session: SessionId,
    /// The number of queries from the session since the previous report.
    pub queries: u64,
}

impl QueryCount {
    /// Creates a report.
    #[must_use]
    pub fn new(session: SessionId, queries: u64) -> Self {
        QueryCount { session, queries }
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;
    use crate::GroupId;
    use crate::client::ClientRequest;
    use crate::codec::Frame;
    use crate::session::SessionEntry;

    fn introduction() -> Introduction {
        Introduction {
            program: "p".into(),
            host: "h".into(),
            pid: Some(300),
            version: "1".into(),
            label: "l".into(),
            extension: Extension::new(),
        }
    }

    #[test]
    fn golden_bytes_that_earlier_versions_do_not_take_for_something_else() {
        let description = Description::new(SessionId(7), "a", Some(&introduction()));
        let entry = description.encode();
        assert_eq!(entry[..], *b"\x0b\x07\x01a\x01\x01p\x01h\x01\xac\x02\x011\x01l\0");
        assert_eq!(Description::decode(&entry), Some(description));
        assert!(SessionEntry::decode(&entry).is_err());
    }

    #[test]
    fn a_server_keeps_neither_long_texts_nor_the_fields_of_later_versions() {
        let extension = Bytes::from_static(b"later");
        let long = Introduction { label: "€".repeat(1_000), extension, ..introduction() };
        let expected = Introduction { label: "€".repeat(TEXT_BYTES / 3), ..introduction() };
        let frame =
            |introduction: Introduction| Frame::Request(ClientRequest::Introduction(introduction.into()));
        assert_eq!(Frame::decode(&frame(long).encode(GroupId::DEFAULT)), Ok(frame(expected)));
    }

    #[test]
    fn a_text_stays_one_word() {
        for (text, shown) in [
            ("", r#""""#),
            ("-", r#""-""#),
            ("a  b", r#""a  b""#),
            ("a\x1b[2J", r#""a\u{1b}[2J""#),
            ("a\u{202e}b", r#""a\u{202e}b""#),
        ] {
            assert_eq!(quoted(text).to_string(), shown);
        }
    }
}
