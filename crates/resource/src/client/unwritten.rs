//! Runs on clients: the openings of a recovery, and the replies to marked openings.

use atomix_protocol::envelope::{Envelope, OpenReply, OpenResource, Sharing};
use atomix_protocol::feature::Feature;
use atomix_protocol::{ResourceId, codec};
use atomix_session::Session;
use bytes::Bytes;

use crate::wire::marks::marked_opening;
use crate::wire::unwritten::Note;

/// Returns the opening that continues `open` in a later session, where `resource` was unwritten.
pub(crate) fn reopening(open: &Bytes, resource: ResourceId) -> Bytes {
    let Ok(Envelope::Open(open)) = Envelope::decode(open) else {
        unreachable!("a handle keeps the opening that it has encoded")
    };
    marked_opening(OpenResource { configuration: codec::to_bytes(&resource), ..open })
}

/// Decodes the reply to an opening of `path`, and whether the resource is unwritten. Submits the announcement
/// if the servers ask for it.
pub(crate) fn read_reply(session: &dyn Session, path: &str, reply: &Bytes) -> Option<(OpenReply, bool)> {
    let (reply, rest) = codec::take_from_bytes::<OpenReply>(reply).ok()?;
    if rest.is_empty() {
        return Some((reply, false));
    }
    if codec::from_bytes::<Note>(&rest).ok()? == Note::Unannounced {
        let path = path.into();
        let kind = Feature::Unwritten.name().into();
        let open = OpenResource { path, kind, configuration: Bytes::new(), sharing: Sharing::Shared };
        session.submit_detached(Envelope::Open(open).encode());
    }
    Some((reply, true))
}

/// Returns the opening that continues `open` in a later session, and leaves the configuration as it is: see
/// [`Hooks::opened_unused`](crate::Hooks::opened_unused).
pub(crate) fn reopening_as_is(open: &Bytes) -> Bytes {
    let Ok(Envelope::Open(open)) = Envelope::decode(open) else {
        unreachable!("a handle keeps the opening that it has encoded")
    };
    marked_opening(open)
}
