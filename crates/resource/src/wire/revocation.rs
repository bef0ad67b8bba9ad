//! The commands of operators, their replies, and the query for their progress.
//!
//! A command has the form of an opening of the pseudo kind [`REVOCATIONS`]. A server that lacks this level
//! stops at the entry (M2). It would ignore a command of another form, and its state would then differ.

use atomix_protocol::envelope::{Envelope, OpenResource, Sharing};
use atomix_protocol::expulsion::REVOCATIONS;
use atomix_protocol::overview::ClientInfo;
use atomix_protocol::tags::PROGRESS;
use atomix_protocol::{Index, InstanceId, SessionId, codec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Tag of an [`OrderReply`]. No reply to an opening begins with it.
const ORDER_REPLY: u8 = 44;
/// The bit of a [`notice_address`].
const NOTICE: u64 = 1 << 62;

/// The command of an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Order {
    /// Revokes grants of the resource at the path.
    Revoke(Selection),
    /// Expels a session. The path is that of the permissions, which needs the right `manage` at `/`.
    End(SessionId),
}

/// The holders that a revocation is meant for, and their grace period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Selection {
    pub(crate) session: Option<SessionId>,
    pub(crate) token: Option<Index>,
    /// Whether several sessions may match.
    pub(crate) all: bool,
    /// `None`: half of each holder's session timeout.
    pub(crate) grace_ms: Option<u64>,
}

/// The reply to an [`Order`]. A later version may add a tail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum OrderReply {
    Revoked {
        operator: Box<ClientInfo>,
        holdings: Vec<Holding>,
    },
    NotHeld,
    OtherHolder,
    SeveralHolders,
    /// The resource, which is of this kind, has no grants that an operator can revoke.
    NotRevocable(String),
    /// The resource has stopped, for this reason.
    Stopped(String),
    Ending {
        operator: Box<ClientInfo>,
        client: Box<ClientInfo>,
        timeout_ms: u64,
    },
    NotOpen,
    OwnSession,
    Malformed,
}

/// The revoked grants of one session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Holding {
    pub(crate) session: SessionId,
    pub(crate) client: Option<ClientInfo>,
    /// The greatest token among them.
    pub(crate) through: Index,
    pub(crate) grace_ms: u64,
    pub(crate) timeout_ms: u64,
}

/// Query whether an [`Order`] is complete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Progress {
    /// Complete when the session has no grant up to this token at the path.
    Handover { path: String, session: SessionId, through: Index },
    /// Complete when the expelled session has ended.
    Ending(SessionId),
}

impl Order {
    pub(crate) fn encode(&self, path: &str) -> Bytes {
        let configuration = codec::to_bytes(self);
        let kind = REVOCATIONS.into();
        Envelope::Open(OpenResource { path: path.into(), kind, configuration, sharing: Sharing::Shared })
            .encode()
    }
}

impl OrderReply {
    /// Returns the result for the audit log.
    pub(crate) fn describe(&self) -> &'static str {
        match self {
            OrderReply::Revoked { .. } | OrderReply::Ending { .. } => crate::state::audit_log::DONE,
            OrderReply::NotHeld | OrderReply::NotOpen => crate::state::audit_log::UNCHANGED,
            OrderReply::OtherHolder => "refused: the resource has another holder",
            OrderReply::SeveralHolders => "refused: the resource has several holders",
            OrderReply::NotRevocable(_) => "refused: this kind has no grants to revoke",
            OrderReply::Stopped(_) => "refused: the resource has stopped",
            OrderReply::OwnSession => "refused: it is the operator's own session",
            OrderReply::Malformed => "refused: the request is malformed",
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        codec::tagged(ORDER_REPLY, self, &[])
    }

    pub(crate) fn decode(reply: &[u8]) -> Option<Self> {
        let (reply, _tail) = postcard::take_from_bytes(reply.strip_prefix(&[ORDER_REPLY])?).ok()?;
        Some(reply)
    }
}

impl Progress {
    pub(crate) fn encode(&self) -> Bytes {
        codec::tagged(PROGRESS, self, &[])
    }

    pub(crate) fn decode(query: &[u8]) -> Option<Self> {
        codec::from_bytes(query.strip_prefix(&[PROGRESS])?).ok()
    }

    /// Returns the path at which the query needs the right `manage`.
    pub(crate) fn path(&self) -> &str {
        match self {
            Progress::Handover { path, .. } => path,
            Progress::Ending(_) => "/",
        }
    }

    pub(crate) fn answer(is_complete: bool) -> Bytes {
        codec::tagged(PROGRESS, &is_complete, &[])
    }

    pub(crate) fn read_answer(answer: &[u8]) -> Option<bool> {
        codec::from_bytes(answer.strip_prefix(&[PROGRESS])?).ok()
    }
}

/// Returns the address of the event which tells an instance that a revocation is an operator's. The event
/// has the greatest revoked token. No instance has that id, so clients of earlier versions ignore it.
pub(crate) fn notice_address(instance: InstanceId) -> InstanceId {
    InstanceId(NOTICE | instance.0)
}

/// Returns the instance of a [`notice_address`]. `None` for another address.
pub(crate) fn noticed_instance(address: InstanceId) -> Option<InstanceId> {
    (address.0 & NOTICE != 0).then_some(InstanceId(address.0 & !NOTICE))
}

#[cfg(test)]
mod tests {
    use atomix_protocol::envelope::OpenReply;

    use super::*;

    #[test]
    fn golden_bytes_of_orders() {
        let (session, through) = (SessionId(7), Index(9));
        let selection =
            Selection { session: Some(session), token: Some(through), all: false, grace_ms: Some(5) };
        let revoke = b"\x01\x02/a\x0d(revocations)\x08\x00\x01\x07\x01\x09\x00\x01\x05\x00";
        assert_eq!(Order::Revoke(selection).encode("/a")[..], *revoke);
        assert_eq!(Order::End(session).encode("/a")[..], *b"\x01\x02/a\x0d(revocations)\x02\x01\x07\x00");

        let (mut operator, mut client) = (Box::<ClientInfo>::default(), Box::<ClientInfo>::default());
        (operator.session, operator.name) = (SessionId(8), Some("o".into()));
        client.session = session;
        let holding =
            Holding { session, client: Some(*client.clone()), through, grace_ms: 5, timeout_ms: 10 };
        let replies: [(_, &[u8]); 10] = [
            (
                OrderReply::Revoked { operator: operator.clone(), holdings: vec![holding] },
                &[44, 0, 8, 1, 1, b'o', 0, 0, 0, 1, 7, 1, 7, 0, 0, 0, 0, 9, 5, 10],
            ),
            (OrderReply::NotHeld, &[44, 1]),
            (OrderReply::OtherHolder, &[44, 2]),
            (OrderReply::SeveralHolders, &[44, 3]),
            (OrderReply::NotRevocable("m".into()), &[44, 4, 1, b'm']),
            (OrderReply::Stopped("s".into()), &[44, 5, 1, b's']),
            (
                OrderReply::Ending { operator, client, timeout_ms: 10 },
                &[44, 6, 8, 1, 1, b'o', 0, 0, 0, 7, 0, 0, 0, 0, 10],
            ),
            (OrderReply::NotOpen, &[44, 7]),
            (OrderReply::OwnSession, &[44, 8]),
            (OrderReply::Malformed, &[44, 9]),
        ];
        for (reply, bytes) in replies {
            assert_eq!(reply.encode()[..], *bytes);
            assert_eq!(OrderReply::decode(&[bytes, b"tail"].concat()).as_ref(), Some(&reply));
            assert_eq!(OrderReply::decode(bytes), Some(reply));
            assert!(codec::from_bytes::<OpenReply>(bytes).is_err());
        }

        let handover = Progress::Handover { path: "/a".into(), session, through };
        assert_eq!(handover.encode()[..], *b"\x2d\x00\x02/a\x07\x09");
        assert_eq!(Progress::decode(&handover.encode()), Some(handover));
        assert_eq!(Progress::Ending(session).encode()[..], [45, 1, 7]);
        assert_eq!(Progress::answer(true)[..], [45, 1]);
        assert_eq!(notice_address(InstanceId(3)), InstanceId(0x4000_0000_0000_0003));
    }
}
