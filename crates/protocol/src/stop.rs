//! Commands and replies for a resource that has stopped because its code panicked.

use alloc::string::String;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::tags::RESUME;

/// First byte of the reply to any operation of a stopped resource. Lower values belong to
/// [`OperationStatus`](crate::envelope::OperationStatus).
const STOPPED: u8 = 5;

/// Encodes the reply to an operation of a stopped resource.
#[must_use]
pub fn stopped_reply(reason: &str) -> Bytes {
    codec::tagged(STOPPED, &reason, &[])
}

/// Returns the reason from the reply of a stopped resource. `None` if the reply comes from a running one.
#[must_use]
pub fn stop_reason(reply: &Bytes) -> Option<String> {
    let (_, reason) = codec::split_tag(reply).ok().filter(|(tag, _)| *tag == STOPPED)?;
    codec::from_bytes(&reason).ok()
}

/// Command that resumes a stopped resource. The reply is a [`ResumeReply`].
///
/// If no resource has stopped at the path, the command is answered as malformed. Servers of earlier versions
/// answer so, and all replicas must answer alike.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resume {
    /// Path of the resource.
    pub path: String,
}

/// The reply to [`Resume`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResumeReply {
    /// The resource is running again.
    Resumed,
    /// At least one server does not have later code of the kind than when the resource stopped.
    SameCode,
    /// The resource has stopped again. The reply to its next operation has the reason.
    StoppedAgain,
}

impl Resume {
    /// Encodes the body of the command.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::tagged(RESUME, self, &[])
    }

    /// Decodes the body of a command. `None` if it is another command.
    #[must_use]
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let (_, rest) = codec::split_tag(bytes).ok().filter(|(tag, _)| *tag == RESUME)?;
        codec::from_bytes(&rest).ok()
    }
}

/// Returns the pseudo kind under which servers announce their code revision of a kind. It is sent among the
/// names of kinds.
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
