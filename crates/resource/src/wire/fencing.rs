//! Fencing tokens, the reasons for rejecting them, and the encoding of fenced commands (L16).
//!
//! A command can ask the servers to check its token with the lock in two ways:
//!
//! - A *marked* command is a [`Fenced`](crate::fencing::Fenced) operation with a [mark](crate::wire::marks).
//!   Older servers ignore the mark and apply the operation as they always did. Newer servers check with the
//!   lock first.
//! - A *wrapped* command is any command inside the [`WRAPPER`] operation, which older servers reject.
//!
//! Servers check either form with the lock only after an [`announcement`] is in the log. A server that
//! doesn't support the feature stops at that entry (M2). Otherwise, such a server could apply a marked
//! command that the others reject.

use atomix_protocol::envelope::{self, Envelope, OpenResource, OperationStatus, Sharing};
use atomix_protocol::feature::Feature;
use std::fmt;
use std::str::FromStr;

use atomix_protocol::{Index, ParseError, ResourceId, codec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::encoding::{Encoding, decode_self_describing_request};

/// A fencing token, together with the ID of the lock that issued it.
///
/// The token shows that its bearer acquired the lock. The servers accept it until the lock has a newer
/// holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FencingToken {
    /// The ID of the lock that issued the token.
    pub lock: ResourceId,
    /// The index of the log entry in which the lock was acquired. It is greater than the token of every
    /// previous holder.
    pub token: Index,
}

/// Formats the lock's ID and the token as in `12.345`, which is also the form of the HTTP API's fences.
impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.lock, self.token)
    }
}

impl FromStr for FencingToken {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let numbers =
            text.split_once('.').and_then(|(lock, token)| lock.parse().ok().zip(token.parse().ok()));
        let invalid = || ParseError::new(text, "fencing token", "expected two numbers, as in 12.345");
        numbers.map(|(lock, token)| FencingToken { lock, token }).ok_or_else(invalid)
    }
}

/// The reason why the servers rejected a fenced operation. A rejected operation changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum FenceRefusal {
    /// The token is out of date, because the lock has had a newer holder.
    #[error("token {token} is out of date: a later holder or leader has token {greatest}")]
    OutOfDate {
        /// The token that the rejected operation carried.
        token: Index,
        /// The token of the newer holder.
        greatest: Index,
    },
    /// The lock no longer exists, because it was deleted or was removed while no client had it open.
    #[error("the lock was deleted")]
    NoSuchLock,
    /// The lock never issued this token, or the token was released before any client of the cluster first
    /// used fencing.
    #[error("the lock has not granted this token")]
    NotAToken,
    /// The resource is already fenced by the maximum number of different locks.
    #[error("too many locks guard this resource")]
    TooManyLocks,
    /// The servers can't verify the token, because the lock is a custom resource that doesn't report its
    /// tokens and the command has no [`Fenced`](crate::fencing::Fenced) form.
    ///
    /// To report its tokens, the custom lock must get them from `Context::grant_token`.
    #[error(
        "the lock does not tell which tokens it has granted: its code must get them from `Context::grant_token`"
    )]
    LockDoesNotTell,
}

/// The number of the operation that wraps a command. Resource types number their own operations from 1.
pub(crate) const WRAPPER: u16 = 0;
/// The first byte of the response when a wrapped command's token is rejected. Lower values are used by
/// [`OperationStatus`] and other rejections.
const REFUSED: u8 = 32;

/// Extracts the token from the body of a [`Fenced`](crate::fencing::Fenced) operation.
pub(crate) fn token_in(encoding: Encoding, body: &Bytes) -> Option<FencingToken> {
    #[derive(Deserialize)]
    struct Head {
        token: FencingToken,
    }
    match encoding {
        Encoding::Postcard => codec::take_from_bytes(body).ok().map(|(token, _)| token),
        Encoding::SelfDescribing => decode_self_describing_request(body).ok().map(|Head { token }| token),
    }
}

/// Wraps an encoded operation in a `WRAPPER` operation that carries `token`.
pub(crate) fn wrap(token: FencingToken, command: &Bytes) -> Bytes {
    let Ok(Envelope::Operation(inner, body)) = Envelope::decode(command) else {
        unreachable!("a handle should only wrap operations that it encoded itself")
    };
    let head = Envelope::Operation(
        envelope::Operation { number: WRAPPER, ..inner },
        codec::to_bytes(&(token, inner.number)),
    );
    [head.encode(), body].concat().into()
}

/// Splits the body of a [`WRAPPER`] into the token and the inner command's number and body.
pub(crate) fn unwrap(body: &Bytes) -> Option<(FencingToken, u16, Bytes)> {
    codec::take_from_bytes(body).ok().map(|((token, number), body)| (token, number, body))
}

/// Returns the operation number and body that the resource will receive. A wrapped command is unwrapped, and
/// anything else is returned unchanged.
pub(crate) fn innermost(number: u16, body: Bytes) -> (u16, Bytes) {
    let wrapped = if number == WRAPPER { unwrap(&body) } else { None };
    wrapped.map_or((number, body), |(_, number, body)| (number, body))
}

/// Encodes the response to a wrapped command whose token was rejected.
pub(crate) fn refused(refusal: FenceRefusal) -> Bytes {
    codec::to_bytes(&(REFUSED, refusal))
}

/// Decodes the rejection of a wrapped command's token. Returns `None` for any other response.
pub(crate) fn refusal_in(reply: &[u8]) -> Option<FenceRefusal> {
    codec::from_bytes(reply.strip_prefix(&[REFUSED])?).ok()
}

/// Encodes the *announcement*, which tells the servers to start checking each token with the lock that issued
/// it. `path` can be any path that the client has open.
pub(crate) fn announcement(path: &str) -> Bytes {
    let path = path.into();
    let kind = Feature::Fencing.name().into();
    Envelope::Open(OpenResource { path, kind, configuration: Bytes::new(), sharing: Sharing::Shared })
        .encode()
}

/// Encodes the response to a successful announcement.
pub(crate) fn accepted() -> Bytes {
    codec::to_bytes(&OperationStatus::Ok)
}

#[cfg(test)]
mod tests {
    use atomix_protocol::{Index, InstanceId, ResourceId};

    use super::*;

    const TOKEN: FencingToken = FencingToken { lock: ResourceId(7), token: Index(300) };

    fn command(instance: u64) -> Envelope {
        let operation = envelope::Operation { instance: InstanceId(instance), number: 10 };
        Envelope::Operation(operation, Bytes::from_static(b"\x00b"))
    }

    #[test]
    fn golden_bytes() {
        let wrapped = wrap(TOKEN, &command(5).encode());
        assert_eq!(wrapped[..], *b"\x02\x05\x00\x07\xac\x02\x0a\x00b");
        assert_eq!(unwrap(&wrapped.slice(3..)), Some((TOKEN, 10, Bytes::from_static(b"\x00b"))));
        assert_eq!(innermost(WRAPPER, wrapped.slice(3..)), (10, Bytes::from_static(b"\x00b")));
        assert_eq!(refused(FenceRefusal::NotAToken)[..], [32, 2]);
        assert_eq!(refusal_in(&[32, 2]), Some(FenceRefusal::NotAToken));
        assert_eq!(announcement("/a")[..], *b"\x01\x02/a\x09(fencing)\x00\x00");
    }
}
