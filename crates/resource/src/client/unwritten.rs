//! Builds the requests that reopen a resource during session recovery, and decodes the replies to open
//! requests.
//!
//! An *unwritten* resource is one that was created but never written, which the servers remove when its last
//! instance is closed. A *marked* request has an extra byte that older servers ignore. The `wire::unwritten`
//! module describes the protocol.

use atomix_protocol::envelope::{Envelope, OpenReply, OpenResource, Sharing};
use atomix_protocol::feature::Feature;
use atomix_protocol::{ResourceId, codec};
use atomix_session::Session;
use bytes::Bytes;

use crate::wire::marks::marked_opening;
use crate::wire::unwritten::Note;

/// Converts `open` into a request that reopens `resource` in a new session. Use this for a resource that no
/// client had written to.
pub(crate) fn reopening(open: &Bytes, resource: ResourceId) -> Bytes {
    let Ok(Envelope::Open(open)) = Envelope::decode(open) else {
        unreachable!("a handle should be able to decode its own open request")
    };
    marked_opening(OpenResource { configuration: codec::to_bytes(&resource), ..open })
}

/// Decodes the reply to a request to open `path`, and also returns whether the resource is unwritten.
///
/// If the servers are still waiting for the announcement that lets them remove unwritten resources, this
/// function submits it.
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

/// Converts `open` into a request that reopens the resource in a new session without changing its
/// configuration. See [`Hooks::opened_unused`](crate::Hooks::opened_unused).
pub(crate) fn reopening_as_is(open: &Bytes) -> Bytes {
    let Ok(Envelope::Open(open)) = Envelope::decode(open) else {
        unreachable!("a handle should be able to decode its own open request")
    };
    marked_opening(open)
}
