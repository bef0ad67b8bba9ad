//! Decodes every type of command and query into a single enum.
//!
//! Code that decides what a request does, which permission it needs or what it costs matches exhaustively on
//! [`Request`]. When you add a variant, the compiler therefore points out each decision that you have to
//! make.
//!
//! For compatibility with older servers and clients, some commands are encoded as open requests, and some
//! requests carry a [mark](marks). The engine's memory quota also has to distinguish those commands from real
//! open requests.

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
/// Except for [`Request::Open`], each variant that holds an [`OpenResource`] is encoded as a request to open
/// a feature as if it were a resource type, with its arguments as the configuration. The leader therefore
/// rejects it until all servers support the feature, and an older server stops at the entry (M2).
pub(crate) enum Request {
    /// Opens a resource.
    ///
    /// The request can be *marked* with a one-bit flag, which means that the client can recreate the resource
    /// if it is removed before its first write. For resource types with the `opened_unused` hook, the flag
    /// instead means that the configuration must not be changed.
    Open {
        open: OpenResource,
        is_marked: bool,
    },
    /// An operation on an open resource. If it is *marked* with a one-bit flag, the servers check its fencing
    /// token with the lock that issued it.
    Operation {
        operation: Operation,
        body: Bytes,
        is_marked: bool,
    },
    Delete(DeleteResource),
    Resume(Resume),
    /// Tells the servers to start checking each fencing token with the lock that issued it.
    AnnounceFencing(OpenResource),
    /// Makes the servers remove unwritten resources from now on, once no session has them open.
    AnnounceRemovals(OpenResource),
    /// An operator's command to revoke grants or expel a session.
    Order(OpenResource),
    /// Commits a transaction.
    Commit(OpenResource),
    /// A command with an idempotency key.
    Keyed(OpenResource),
    /// Turns a session into a delegated session, or performs an action in one.
    Delegation(Box<Command>),
    Query(Query),
    Malformed,
}

/// A query that is addressed to the registry or the engine, rather than to a single resource.
pub(crate) enum Query {
    Exists(String),
    List(List),
    Reading(Reading),
    Support(SupportQuery),
    Progress(Progress),
    Sizes(ListSizes),
    Troubles(FindTroubles),
    /// The engine answers this query and the ones below it. The registry only checks their permissions.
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
                Some(Feature::IdempotencyKeys) => Request::Keyed(open),
                _ => Request::Open { is_marked: marks::is_marked_opening(bytes, &open), open },
            },
            Ok(Envelope::Delete(delete)) => Request::Delete(delete),
            Ok(Envelope::Exists(path)) => Request::Query(Query::Exists(path)),
            Err(_) => Request::decode_by_tag(bytes).unwrap_or(Request::Malformed),
        }
    }

    /// Decodes the request types that have no variant in [`Envelope`].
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
