//! Adds a one-bit flag, called a *mark*, to an existing request format without older servers noticing.
//!
//! A marked request encodes one of its varints with one more byte than necessary, which postcard decodes as
//! the same number. A client can therefore send the same bytes to servers of any release, and its commands
//! stay in order during an upgrade.

use atomix_protocol::envelope::{Envelope, OpenResource};
use bytes::Bytes;
use postcard::ser_flavors::Size;

/// The continuation bit of a varint, which means that another byte follows.
const MORE: u8 = 0x80;

/// Returns the offset of the last byte of the instance ID in an encoded operation. The ID comes right after
/// the one-byte tag.
fn end_of_instance(command: &[u8]) -> Option<usize> {
    (1..command.len()).find(|at| command[*at] & MORE == 0)
}

/// Marks an encoded operation by padding its instance ID (L16).
pub(crate) fn marked_operation(command: Bytes) -> Bytes {
    let Some(end) = end_of_instance(&command) else { return command };
    [&command[..end], &[command[end] | MORE, 0], &command[end + 1..]].concat().into()
}

pub(crate) fn is_marked_operation(command: &[u8]) -> bool {
    end_of_instance(command).is_some_and(|end| end > 1 && command[end] == 0)
}

/// Encodes an open request, and marks it by padding its last field, `sharing`.
pub(crate) fn marked_opening(open: OpenResource) -> Bytes {
    let plain = Envelope::Open(open).encode();
    let Some((last, head)) = plain.split_last() else { return plain };
    [head, &[last | MORE, 0]].concat().into()
}

/// Returns whether an encoded open request is marked. We have to compare lengths instead of looking at the
/// last bytes, because the configuration comes just before `sharing` and can end with any byte.
pub(crate) fn is_marked_opening(command: &[u8], open: &OpenResource) -> bool {
    // The tag and the mark take one byte each.
    postcard::serialize_with_flavor(open, Size::default()).is_ok_and(|plain| command.len() == plain + 2)
}

#[cfg(test)]
mod tests {
    use atomix_protocol::InstanceId;
    use atomix_protocol::envelope::{Operation, Sharing};

    use super::*;

    fn operation(instance: u64) -> Envelope {
        let operation = Operation { instance: InstanceId(instance), number: 10 };
        Envelope::Operation(operation, Bytes::from_static(b"\x00b"))
    }

    fn opening(sharing: Sharing, configuration: &'static [u8]) -> OpenResource {
        OpenResource { path: "/a".into(), kind: "k".into(), configuration: configuration.into(), sharing }
    }

    #[test]
    fn a_marked_command_decodes_as_the_released_one() {
        for instance in [0, 1, 127, 128, 16_384, (1 << 63) - 1] {
            let plain = operation(instance).encode();
            let marked = marked_operation(plain.clone());
            assert!(is_marked_operation(&marked) && !is_marked_operation(&plain), "{instance}");
            assert_eq!(Envelope::decode(&marked), Ok(operation(instance)));
        }
    }

    #[test]
    fn a_marked_opening_decodes_as_the_released_one() {
        for open in
            [opening(Sharing::Shared, b""), opening(Sharing::Own, b""), opening(Sharing::Shared, b"\x80")]
        {
            let plain = Envelope::Open(open.clone());
            let marked = marked_opening(open.clone());
            assert!(is_marked_opening(&marked, &open) && !is_marked_opening(&plain.encode(), &open));
            assert_eq!(Envelope::decode(&marked), Ok(plain));
        }
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(marked_operation(operation(5).encode())[..], *b"\x02\x85\x00\x0a\x00b");
        assert_eq!(marked_opening(opening(Sharing::Shared, b""))[..], *b"\x01\x02/a\x01k\x00\x80\x00");
    }
}
