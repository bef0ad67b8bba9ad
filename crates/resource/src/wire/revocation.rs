//! The wire format for revoking grants and expelling sessions (L19). An operator's command to do either is
//! called an *order*.
//!
//! An order is encoded as a request to open the [`REVOCATIONS`] feature as if it were a resource type, so
//! that a server without the feature stops at the entry (M2). Such a server would ignore a command in any
//! other form, and its state would diverge.

use atomix_protocol::envelope::{Envelope, OpenResource, Sharing};
use atomix_protocol::expulsion::REVOCATIONS;
use atomix_protocol::overview::ClientInfo;
use atomix_protocol::tags::PROGRESS;
use atomix_protocol::{Index, InstanceId, Sequence, SessionId, codec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The first byte of an encoded [`OrderReply`]. No response to an open request starts with this byte.
const ORDER_REPLY: u8 = 44;
/// The bit that distinguishes a [`notice_address`] from a real instance ID.
const NOTICE: u64 = 1 << 62;

/// An operator's command to revoke grants or expel a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Order {
    /// Revokes grants of the resource at the request's path.
    Revoke(Selection),
    /// Expels a session. The request must use the path of the permissions resource, so that it requires the
    /// `manage` permission at `/`.
    End(SessionId),
}

/// Selects the holders whose grants are revoked, and sets their grace period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Selection {
    pub(crate) session: Option<SessionId>,
    pub(crate) token: Option<Index>,
    /// Whether to proceed if more than one session matches.
    pub(crate) all: bool,
    /// How long holders have to release their grants, in milliseconds. `None` means half of each holder's
    /// session timeout.
    pub(crate) grace_ms: Option<u64>,
}

/// The response to an [`Order`]. Decoding ignores trailing bytes, so that a future version can append fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum OrderReply {
    Revoked {
        operator: Box<ClientInfo>,
        holdings: Vec<Holding>,
    },
    NotHeld,
    OtherHolder,
    SeveralHolders,
    /// The resource doesn't support revocation. The string is the name of its type.
    NotRevocable(String),
    /// The resource is stopped. The string is the reason.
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

/// Describes the grants that were revoked from one session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Holding {
    pub(crate) session: SessionId,
    pub(crate) client: Option<ClientInfo>,
    /// The highest fencing token among the revoked grants.
    pub(crate) through: Index,
    pub(crate) grace_ms: u64,
    pub(crate) timeout_ms: u64,
}

/// A query that asks whether an [`Order`] has completed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Progress {
    /// Asks whether the session has released all of its grants at `path` whose tokens are at most `through`.
    Handover { path: String, session: SessionId, through: Index },
    /// Asks whether the expelled session has ended.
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
    /// Returns the result to record in the audit log.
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

    /// Returns the path at which this query requires the `manage` permission.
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

/// Returns the address for the event that tells `instance` that an operator revoked its grants.
///
/// The event contains the highest revoked token. No real instance has this ID, so older clients ignore the
/// event.
pub(crate) fn notice_address(instance: InstanceId) -> InstanceId {
    InstanceId(NOTICE | instance.0)
}

/// Encodes the notice that only the grant of `request` was revoked. A client of 0.2.0 ignores it, because it
/// isn't just a token.
pub(crate) fn single_notice(request: Sequence) -> Bytes {
    codec::to_bytes(&(Index::ZERO, request))
}

/// Decodes a [`single_notice`].
pub(crate) fn noticed_request(notice: &[u8]) -> Option<Sequence> {
    codec::from_bytes(notice).ok().map(|(_, request): (Index, _)| request)
}

/// Returns the instance that a [`notice_address`] belongs to, or `None` for any other address.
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
        assert_eq!(single_notice(Sequence(5))[..], [0, 5]);
        assert!(codec::from_bytes::<Index>(&single_notice(Sequence(5))).is_err());
        assert_eq!(notice_address(InstanceId(3)), InstanceId(0x4000_0000_0000_0003));
    }
}
