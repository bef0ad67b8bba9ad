//! The one decoder of commands and queries.
//!
//! Each decision about a request matches all variants of [`Request`]: its effect, its right, and its cost. So
//! the compiler asks for these decisions when a variant is added.
//!
//! So that released servers and clients can take part, some commands have the form of an opening, and some
//! have a [mark](marks). The engine's memory quota also tells those commands from real openings.

use atomix_protocol::envelope::{DeleteResource, Envelope, OpenResource, Operation};
use atomix_protocol::feature::Feature;
use atomix_protocol::overview::{ListParticipants, ListSessions};
use atomix_protocol::question::{Delivered, FindKind, List};
use atomix_protocol::sizes::ListSizes;
use atomix_protocol::stop::Resume;
use atomix_protocol::tags;
use atomix_protocol::trouble::FindTroubles;
use bytes::Bytes;

use super::marks;
use crate::wire::delegation::Command;
use crate::wire::revocation::Progress;
use crate::wire::transaction::Reading;
use crate::wire::transaction::support::SupportQuery;

/// A command or a query.
///
/// The variants with an [`OpenResource`] but [`Request::Open`] travel as openings of their feature, as if that
/// were a kind. So a leader refuses them until all servers have the feature, and a server of an earlier
/// release stops at the entry (M2). The configuration of the opening holds their arguments.
pub(crate) enum Request {
    /// Opens a resource. A marked opening comes from a client that can create the resource again.
    Open {
        open: OpenResource,
        is_marked: bool,
    },
    /// An operation of an open resource. A marked one asks the lock of its fencing token.
    Operation {
        operation: Operation,
        body: Bytes,
        is_marked: bool,
    },
    Delete(DeleteResource),
    Resume(Resume),
    /// Makes fenced commands ask their locks from now on.
    AnnounceFencing(OpenResource),
    /// Makes servers remove unwritten resources from now on.
    AnnounceRemovals(OpenResource),
    /// An operator revokes grants, or ends a session.
    Order(OpenResource),
    /// Commits a transaction.
    Commit(OpenResource),
    /// A command with an idempotency key.
    Keyed(OpenResource),
    /// Delegates a session, or acts in a delegated one.
    Delegation(Box<Command>),
    Query(Query),
    Malformed,
}

/// A query that is no operation.
pub(crate) enum Query {
    Exists(String),
    List(List),
    Reading(Reading),
    Support(SupportQuery),
    Progress(Progress),
    Sizes(ListSizes),
    Troubles(FindTroubles),
    /// The engine answers this and the following ones, but the registry decides on their rights.
    Delivered,
    Kind,
    Sessions,
    Participants(ListParticipants),
}

impl Request {
    #[inline]
    pub(crate) fn decode(bytes: &Bytes) -> Request {
        match Envelope::decode(bytes) {
            Ok(Envelope::Operation(operation, body)) => {
                Request::Operation { operation, body, is_marked: marks::is_marked_operation(bytes) }
            }
            Ok(Envelope::Open(open)) => match Feature::named(&open.kind) {
                Some(Feature::Fencing) => Request::AnnounceFencing(open),
                Some(Feature::Unwritten) => Request::AnnounceRemovals(open),
                Some(Feature::Revocations) => Request::Order(open),
                Some(Feature::Transactions) => Request::Commit(open),
                Some(Feature::Receipts) => Request::Keyed(open),
                _ => Request::Open { is_marked: marks::is_marked_opening(bytes, &open), open },
            },
            Ok(Envelope::Delete(delete)) => Request::Delete(delete),
            Ok(Envelope::Exists(path)) => Request::Query(Query::Exists(path)),
            Err(_) => Request::decode_by_tag(bytes).unwrap_or(Request::Malformed),
        }
    }

    /// Decodes a request for which the released [`Envelope`] has no variant.
    fn decode_by_tag(bytes: &Bytes) -> Option<Request> {
        let query = match *bytes.first()? {
            tags::RESUME => return Resume::decode(bytes).map(Request::Resume),
            tags::DELEGATION => return Command::decode(bytes).map(Box::new).map(Request::Delegation),
            tags::LIST => Query::List(List::decode(bytes)?),
            tags::READING => Query::Reading(Reading::decode(bytes)?),
            tags::TRANSACTION_SUPPORT => Query::Support(SupportQuery::decode(bytes)?),
            tags::PROGRESS => Query::Progress(Progress::decode(bytes)?),
            tags::LIST_SIZES => Query::Sizes(ListSizes::decode(bytes)?),
            tags::FIND_TROUBLES => Query::Troubles(FindTroubles::decode(bytes)?),
            tags::DELIVERED => Delivered::decode(bytes).map(|_| Query::Delivered)?,
            tags::FIND_KIND => FindKind::decode(bytes).map(|_| Query::Kind)?,
            tags::LIST_SESSIONS => ListSessions::decode(bytes).map(|_| Query::Sessions)?,
            tags::LIST_PARTICIPANTS => Query::Participants(ListParticipants::decode(bytes)?),
            _ => return None,
        };
        Some(Request::Query(query))
    }
}
