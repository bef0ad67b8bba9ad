//! The commands and responses for a resource that was stopped, for example because its code panicked.

use alloc::string::String;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::tags::RESUME;

/// The first byte of the response to any operation on a stopped resource. Lower values are used by
/// [`OperationStatus`](crate::envelope::OperationStatus).
const STOPPED: u8 = 5;

/// Encodes the response to an operation on a stopped resource.
#[must_use]
pub fn stopped_reply(reason: &str) -> Bytes {
    codec::tagged(STOPPED, &reason, &[])
}

/// Returns the reason why a resource was stopped, or `None` if the response isn't from a stopped resource.
#[must_use]
pub fn stop_reason(reply: &Bytes) -> Option<String> {
    let (_, reason) = codec::split_tag(reply).ok().filter(|(tag, _)| *tag == STOPPED)?;
    codec::from_bytes(&reason).ok()
}

/// A command that resumes a stopped resource. The response is a [`ResumeReply`].
///
/// If there is no stopped resource at the path, the command is rejected as malformed. That is how older
/// servers respond, and all servers must produce the same response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resume {
    /// The path of the resource.
    pub path: String,
}

/// The response to a [`Resume`] command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResumeReply {
    /// The resource is running again.
    Resumed,
    /// The resource wasn't resumed, because the cluster hasn't enabled a newer code revision of its type
    /// since it stopped. Every server must run the newer code first.
    SameCode,
    /// The resource stopped again. The response to its next operation contains the reason.
    StoppedAgain,
}

impl Resume {
    /// Encodes the body of the command.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::tagged(RESUME, self, &[])
    }

    /// Decodes the body of a command, or returns `None` if it is a different command.
    #[must_use]
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let (_, rest) = codec::split_tag(bytes).ok().filter(|(tag, _)| *tag == RESUME)?;
        codec::from_bytes(&rest).ok()
    }
}

/// Returns the name that a server uses to announce which code revision of a resource type it runs. Revisions
/// are announced in the same list as resource types.
#[must_use]
pub fn revision_of(kind: &str) -> String {
    [kind, " (revision)"].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::{Envelope, OperationStatus};

    #[test]
    fn golden_bytes_that_earlier_versions_do_not_take_for_something_else() {
        let resume = Resume { path: "/a".into() };
        assert_eq!(resume.encode()[..], *b"\x07\x02/a");
        assert_eq!(Resume::decode(&resume.encode()), Some(resume.clone()));
        assert!(Envelope::decode(&resume.encode()).is_err());
        let reply = stopped_reply("why");
        assert_eq!(reply[..], *b"\x05\x03why");
        assert_eq!(stop_reason(&reply).as_deref(), Some("why"));
        assert!(codec::take_from_bytes::<OperationStatus>(&reply).is_err());
        let ok = codec::to_bytes(&OperationStatus::Malformed);
        assert_eq!(stop_reason(&ok), None);
        assert!(codec::from_bytes::<ResumeReply>(&ok).is_err());
        assert_eq!(codec::to_bytes(&ResumeReply::StoppedAgain)[..], [2]);
    }
}
