//! The two forms of a command that asks the lock.
//!
//! **Marked.** A [`Fenced`](super::Fenced) operation whose instance is written with one byte more than it
//! needs. Postcard accepts such a number, so earlier servers apply the command as the released operation.
//! Later servers ask the lock first. Thus the client sends one command to servers of either version, and its
//! commands keep their order during an upgrade.
//!
//! **Wrapped.** Any command inside the operation [`WRAPPER`]. Earlier servers refuse it.
//!
//! Both forms ask the lock only after an [`announcement`] is in the log. A server that lacks [`LEVEL`] stops
//! at that entry (M2). Without it, such a server would apply a marked command that the others refuse.

use atomix_protocol::codec;
use atomix_protocol::envelope::{self, Envelope, OpenResource, OperationStatus, Sharing};
use bytes::Bytes;
use serde::Deserialize;

use super::{FenceRefusal, FencingToken};
use crate::encoding::{Encoding, decode_self_describing_request};

/// Pseudo kind by which servers announce that they can ask locks.
pub(crate) const LEVEL: &str = "(fencing)";
/// Number of the operation that wraps a command. The operations of a kind begin at 1.
pub(super) const WRAPPER: u16 = 0;
/// First byte of the reply to a wrapped command that was refused. Lower values belong to [`OperationStatus`]
/// and to other refusals.
const REFUSED: u8 = 32;
/// The bit of a varint's byte that says that another byte follows.
const MORE: u8 = 0x80;

/// Returns the last byte's position of the instance in an encoded operation. The instance follows the
/// envelope's tag.
fn end_of_instance(command: &[u8]) -> Option<usize> {
    (1..command.len()).find(|at| command[*at] & MORE == 0)
}

/// Marks an encoded operation.
pub(super) fn mark(command: Bytes) -> Bytes {
    let Some(end) = end_of_instance(&command) else { return command };
    [&command[..end], &[command[end] | MORE, 0], &command[end + 1..]].concat().into()
}

/// Returns whether an encoded operation is marked.
pub(super) fn is_marked(command: &[u8]) -> bool {
    end_of_instance(command).is_some_and(|end| end > 1 && command[end] == 0)
}

/// Returns the token in the body of a [`Fenced`](super::Fenced) operation.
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

/// Wraps an encoded operation.
pub(super) fn wrap(token: FencingToken, command: &Bytes) -> Bytes {
    let Ok(Envelope::Operation(inner, body)) = Envelope::decode(command) else {
        unreachable!("a handle wraps only operations that it has encoded")
    };
    let head = Envelope::Operation(
        envelope::Operation { number: WRAPPER, ..inner },
        codec::to_bytes(&(token, inner.number)),
    );
    [head.encode(), body].concat().into()
}

/// Returns the token, number and body of the command inside the body of a [`WRAPPER`].
pub(super) fn unwrap(body: &Bytes) -> Option<(FencingToken, u16, Bytes)> {
    codec::take_from_bytes(body).ok().map(|((token, number), body)| (token, number, body))
}

/// Returns the number and body that the resource will decode: those of the wrapped command, or the given
/// ones.
pub(crate) fn innermost(number: u16, body: Bytes) -> (u16, Bytes) {
    let wrapped = if number == WRAPPER { unwrap(&body) } else { None };
    wrapped.map_or((number, body), |(_, number, body)| (number, body))
}

/// Encodes the reply to a wrapped command that was refused.
pub(super) fn refused(refusal: FenceRefusal) -> Bytes {
    codec::to_bytes(&(REFUSED, refusal))
}

/// Returns the refusal in a reply. `None` if it is another reply.
pub(crate) fn refusal_in(reply: &[u8]) -> Option<FenceRefusal> {
    codec::from_bytes(reply.strip_prefix(&[REFUSED])?).ok()
}

/// Encodes the announcement that a client will send commands that ask locks. It opens [`LEVEL`] as if that
/// were a kind, so the leader refuses it until all servers have that level. `path` is any path that the
/// client has open.
pub(super) fn announcement(path: &str) -> Bytes {
    let path = path.into();
    let kind = LEVEL.into();
    Envelope::Open(OpenResource { path, kind, configuration: Bytes::new(), sharing: Sharing::Shared })
        .encode()
}

/// Encodes the reply to an announcement that was accepted.
pub(super) fn accepted() -> Bytes {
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
    fn a_marked_command_decodes_as_the_released_one() {
        for instance in [0, 1, 127, 128, 16_384, (1 << 63) - 1] {
            let plain = command(instance).encode();
            let marked = mark(command(instance).encode());
            assert!(is_marked(&marked) && !is_marked(&plain), "{instance}");
            assert_eq!(Envelope::decode(&marked), Ok(command(instance)));
        }
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(mark(command(5).encode())[..], *b"\x02\x85\x00\x0a\x00b");
        let wrapped = wrap(TOKEN, &command(5).encode());
        assert_eq!(wrapped[..], *b"\x02\x05\x00\x07\xac\x02\x0a\x00b");
        assert_eq!(unwrap(&wrapped.slice(3..)), Some((TOKEN, 10, Bytes::from_static(b"\x00b"))));
        assert_eq!(innermost(WRAPPER, wrapped.slice(3..)), (10, Bytes::from_static(b"\x00b")));
        assert_eq!(refused(FenceRefusal::NotAToken)[..], [32, 2]);
        assert_eq!(refusal_in(&[32, 2]), Some(FenceRefusal::NotAToken));
        assert_eq!(announcement("/a")[..], *b"\x01\x02/a\x09(fencing)\x00\x00");
    }
}
