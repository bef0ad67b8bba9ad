//! Decodes every type of command and query into a single enum.
//!
//! Code that decides what a request does, which permission it needs or what it costs matches exhaustively on
//! [`Request`]. When you add a variant, the compiler therefore points out each decision that you have to
//! make.
//!
//! For compatibility with older servers and clients, some commands are encoded as open requests, and some
//! requests carry a [mark](marks). The engine's memory quota also has to distinguish those commands from real
//! open requests.

use atomix_protocol::envelope::{DeleteResource, OpenResource, Operation};
use atomix_protocol::feature::Feature;
use atomix_protocol::overview::{ListParticipants, ListSessions};
use atomix_protocol::question::{Delivered, FindKind, List};
use atomix_protocol::sizes::ListSizes;
use atomix_protocol::stop::Resume;
use atomix_protocol::trouble::FindTroubles;
use atomix_protocol::{codec, tags};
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
        let Some((&tag, rest)) = bytes.split_first() else { return Request::Malformed };
        let query = |query: Option<Query>| query.map(Request::Query);
        let request = match tag {
            tags::OPERATION => codec::take_after_prefix(1, bytes).ok().map(|(operation, body)| {
                Request::Operation { operation, body, is_marked: marks::is_marked_operation(bytes) }
            }),
            tags::OPEN => codec::from_bytes(rest).ok().map(|open| Request::of_opening(open, bytes)),
            tags::DELETE => codec::from_bytes(rest).ok().map(Request::Delete),
            tags::RESUME => Resume::decode(bytes).map(Request::Resume),
            tags::DELEGATION => Command::decode(bytes).map(Box::new).map(Request::Delegation),
            tags::EXISTS => query(codec::from_bytes(rest).ok().map(Query::Exists)),
            tags::LIST => query(List::decode(bytes).map(Query::List)),
            tags::READING => query(Reading::decode(bytes).map(Query::Reading)),
            tags::TRANSACTION_SUPPORT => query(SupportQuery::decode(bytes).map(Query::Support)),
            tags::PROGRESS => query(Progress::decode(bytes).map(Query::Progress)),
            tags::LIST_SIZES => query(ListSizes::decode(bytes).map(Query::Sizes)),
            tags::FIND_TROUBLES => query(FindTroubles::decode(bytes).map(Query::Troubles)),
            tags::DELIVERED => query(Delivered::decode(bytes).map(|_| Query::Delivered)),
            tags::FIND_KIND => query(FindKind::decode(bytes).map(|_| Query::Kind)),
            tags::LIST_SESSIONS => query(ListSessions::decode(bytes).map(|_| Query::Sessions)),
            tags::LIST_PARTICIPANTS => query(ListParticipants::decode(bytes).map(Query::Participants)),
            _ => None,
        };
        request.unwrap_or(Request::Malformed)
    }

    fn of_opening(open: OpenResource, bytes: &Bytes) -> Request {
        match Feature::named(&open.kind) {
            Some(Feature::Fencing) => Request::AnnounceFencing(open),
            Some(Feature::Unwritten) => Request::AnnounceRemovals(open),
            Some(Feature::Revocations) => Request::Order(open),
            Some(Feature::Transactions) => Request::Commit(open),
            Some(Feature::IdempotencyKeys) => Request::Keyed(open),
            _ => Request::Open { is_marked: marks::is_marked_opening(bytes, &open), open },
        }
    }
}
