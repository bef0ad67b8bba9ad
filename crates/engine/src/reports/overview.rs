//! Answers operators' queries about sessions and their *participation* in resources, which is what they hold,
//! wait for or watch.
//!
//! Only the leader answers these queries, because the answers include details of the clients' connections to
//! it.

use core::time::Duration;

use atomix_protocol::access::ANONYMOUS;
use atomix_protocol::introduction::{Introduction, QueryCount};
use atomix_protocol::overview::{
    ClientInfo, Elapsed, ListParticipants, ListSessions, MOST_AWAITED, Page, Participant, Position, Role,
    Selection, SessionSummary, Visibility,
};
use atomix_protocol::server_message::ServerMessage;
use atomix_protocol::{ClusterTime, EntryNumber, LinkId, SessionId};
use atomix_session::{Action, Participation, ResourceParticipants, Since};
use bytes::Bytes;

use crate::admission::access;
use crate::leader::Leader;
use crate::node::Node;
use crate::node::lending::HasState;

/// The size at which a page of results ends, in bytes.
const PAGE_BYTES: usize = 1 << 20;
/// The maximum size of a row, excluding its strings.
const ROW_BYTES: usize = 100;
/// The maximum number of resources in a page, so that building one doesn't delay other requests for long.
const PAGE_RESOURCES: usize = 4_096;
/// How long an event must go unacknowledged before its watcher is listed as late. On a busy topic, every
/// watcher briefly has unacknowledged events.
const LATE: Duration = Duration::from_millis(300);

/// A query that this module answers.
pub(crate) enum Query {
    Sessions(ListSessions),
    Participants(ListParticipants),
}

impl Query {
    pub(crate) fn decode(query: &Bytes) -> Option<Self> {
        let sessions = ListSessions::decode(query).map(Query::Sessions);
        sessions.or_else(|| ListParticipants::decode(query).map(Query::Participants))
    }

    /// Answers the query for the session on `link`. The caller must have checked that the client may read the
    /// query's path.
    pub(crate) fn answer(
        &self,
        node: &Node,
        state: HasState,
        leader: &Leader,
        link: LinkId,
        session: SessionId,
    ) -> Bytes {
        let (_, applied) = node.table.get(state).applied();
        let now = node.raft.as_ref().map_or(applied, |raft| raft.cluster_time(node.now));
        let name = access::name_at(node, link);
        let sees_all_sessions =
            access::rules_for(node, name).is_none_or(|rules| rules.allows(name, Action::Manage));
        let viewer = Viewer { node, leader, session, name, sees_all_sessions, now };
        match self {
            Query::Sessions(Visibility::QUERY) => viewer.visibility().encode(),
            Query::Sessions(query) => viewer.sessions(state, query).encode(),
            Query::Participants(query) => viewer.participants(state, query).encode(),
        }
    }
}

/// The client that sent a query, and the state needed to answer it.
struct Viewer<'a> {
    node: &'a Node,
    leader: &'a Leader,
    session: SessionId,
    name: &'a str,
    sees_all_sessions: bool,
    now: ClusterTime,
}

impl Viewer<'_> {
    /// Returns the client of an open session, if the viewer may see that session.
    fn visible_client(&self, state: HasState, session: SessionId) -> Option<ClientInfo> {
        let client = self.leader.client(self.node, state, session)?;
        // Anonymous clients share a name, but that doesn't let them see each other's sessions.
        let is_own =
            session == self.session || self.name != ANONYMOUS && client.name.as_deref() == Some(self.name);
        (is_own || self.sees_all_sessions).then_some(client)
    }

    fn visibility(&self) -> Visibility {
        let mut visibility = Visibility::default();
        visibility.sees_all_sessions = self.sees_all_sessions;
        visibility.folders = match access::rules_for(self.node, self.name) {
            Some(rules) => rules.folders_of(self.name, Visibility::MAX_FOLDERS),
            None => vec!["/".into()],
        };
        visibility
    }

    /// Returns the size at which a page ends, leaving enough space in the frame for one more row.
    fn page_bytes(&self) -> usize {
        PAGE_BYTES.min(self.node.options.reply_bytes / 2)
    }

    fn sessions(&self, state: HasState, query: &ListSessions) -> Page<SessionSummary, SessionId> {
        let mut page = Page::default();
        page.is_filtered = !self.sees_all_sessions;
        let mut bytes = 0;
        for session in self.node.table.get(state).sessions_in(query.first..=query.last) {
            if bytes > self.page_bytes() {
                page.next = Some(session);
                break;
            }
            if let Some(summary) = self.summary(state, session) {
                bytes += row_bytes(&summary.client);
                page.rows.push(summary);
            }
        }
        page
    }

    fn summary(&self, state: HasState, session: SessionId) -> Option<SessionSummary> {
        let info = self.node.table.get(state).session(session)?;
        let mut summary = SessionSummary::default();
        summary.client = self.visible_client(state, session)?;
        summary.age = self.node.table.get(state).elapsed(EntryNumber(session.0), self.now);
        summary.timeout = info.timeout;
        summary.commands = info.last_sequence.0;
        summary.is_ending = info.given_up;
        if let Some(traffic) = self.leader.traffic(self.node, session) {
            summary.silence = Some(self.node.now.since(traffic.heard));
            summary.requests_per_second = traffic.rate(self.node.now);
        } else if let Some(last_request) = self.node.machine.get(state).last_delegated_request(session) {
            summary.silence = Some(self.now.since(last_request));
        }
        Some(summary)
    }

    fn participants(&self, state: HasState, query: &ListParticipants) -> Page<Participant, Position> {
        let mut page = Page::default();
        page.rows = match &query.selection {
            Selection::Session(session) if self.visible_client(state, *session).is_none() => Vec::new(),
            Selection::Awaited(path) => self.awaited(state, path).unwrap_or_default(),
            Selection::LateWatchers(path) => self.late_watchers(state, path).unwrap_or_default(),
            _ => return self.page(state, self.node.machine.get(state).participants(query), &query.from),
        };
        page
    }

    /// Returns the holders and waiters of one resource.
    fn resource_at(&self, state: HasState, path: &str) -> Option<ResourceParticipants<'_>> {
        let query = ListParticipants::new(Selection::At(path.into()), Position::default());
        self.node.machine.get(state).participants(&query).next()
    }

    /// Builds a page of participants, starting at `from`.
    ///
    /// A resource is split across pages only if it doesn't fit in a page by itself. Except for the largest
    /// resources, each resource's participants therefore reflect a single point in time.
    fn page<'a>(
        &self,
        state: HasState,
        resources: impl Iterator<Item = ResourceParticipants<'a>>,
        from: &Position,
    ) -> Page<Participant, Position> {
        let mut page = Page::default();
        let mut bytes = 0;
        for (count, found) in resources.enumerate() {
            let position = |skipped: usize| Some(Position::new(found.path, found.resource, skipped as u64));
            if count == PAGE_RESOURCES {
                page.next = position(0);
                return page;
            }
            let skipped = if found.resource == from.resource { from.skipped } else { 0 };
            let earlier_rows = page.rows.len();
            for (place, entry) in found.entries.iter().enumerate().skip(skipped as usize) {
                if bytes > self.page_bytes() {
                    if earlier_rows == 0 {
                        page.next = position(place);
                    } else {
                        page.rows.truncate(earlier_rows);
                        page.next = position(0);
                    }
                    return page;
                }
                if let Some(row) = self.row(state, &found, entry) {
                    bytes += row.path.len() + row.kind.len() + row.detail.len() + row_bytes(&row.client);
                    page.rows.push(row);
                }
            }
        }
        page
    }

    /// Lists who is ahead of the querying client in the queue for the resource at `path`. The list contains
    /// the first few holders and waiters from other sessions, followed by the client's own request.
    fn awaited(&self, state: HasState, path: &str) -> Option<Vec<Participant>> {
        let found = &self.resource_at(state, path)?;
        let is_own = |entry: &Participation| entry.session == self.session;
        let place = found.entries.iter().position(|entry| is_own(entry) && entry.role == Role::Waiter)?;
        let own = &found.entries[place];
        let others = found.entries[..place].iter().filter(|entry| !is_own(entry) && entry.item == own.item);
        let others = others.filter_map(|entry| self.row(state, found, entry)).take(MOST_AWAITED);
        Some(others.chain(self.row(state, found, own)).collect())
    }

    /// Lists the first few watchers of a resource whose late acknowledgments are keeping writers waiting.
    fn late_watchers(&self, state: HasState, path: &str) -> Option<Vec<Participant>> {
        let resource = self.resource_at(state, path)?.resource;
        let late = |session| {
            let duration = self
                .node
                .table
                .get(state)
                .elapsed(self.leader.owed_event(self.node, state, session)?, self.now);
            if duration.time < LATE {
                return None;
            }
            let query = ListParticipants::new(Selection::Session(session), Position::new(path, resource, 0));
            let found = self
                .node
                .machine
                .get(state)
                .participants(&query)
                .next()
                .filter(|found| found.resource == resource)?;
            let watch = found.entries.iter().find(|entry| entry.role == Role::Watcher)?;
            let mut row = self.row(state, &found, watch)?;
            row.detail = "an unacknowledged event".into();
            row.duration = duration;
            Some(row)
        };
        Some(self.node.table.get(state).withheld().filter_map(late).take(MOST_AWAITED).collect())
    }

    /// Builds the row for one participant. Returns `None` if its session ended but hasn't been cleaned up
    /// from the resource yet.
    fn row(
        &self,
        state: HasState,
        found: &ResourceParticipants<'_>,
        entry: &Participation,
    ) -> Option<Participant> {
        let mut row = Participant::default();
        row.client = self.leader.client(self.node, state, entry.session)?;
        row.path = found.path.into();
        row.kind = found.kind.into();
        row.role = entry.role;
        row.detail.clone_from(&entry.detail);
        row.token = entry.token;
        row.is_revoked = entry.is_revoked;
        row.duration = match entry.since {
            Some(Since::Entry(index)) => {
                self.node.table.get(state).elapsed(EntryNumber::from_application(index), self.now)
            }
            Some(Since::Time(time)) => Elapsed::known(self.now - time),
            _ => Elapsed::default(),
        };
        Some(row)
    }
}

/// Estimates the size of a row that describes this client, excluding the row's other strings.
fn row_bytes(client: &ClientInfo) -> usize {
    let known = [&client.name, &client.address].into_iter().flatten();
    let reported = client.reported.iter().flat_map(|it| [&it.program, &it.host, &it.version, &it.label]);
    ROW_BYTES + known.chain(reported).map(String::len).sum::<usize>()
}

/// Stores what the client on connection `id` reports about itself, for use in its session's description
/// (S16).
pub(crate) fn on_introduction(node: &mut Node, id: LinkId, introduction: Box<Introduction>) {
    if let Some(client) = node.links.client_mut(id) {
        client.introduction = Some(introduction);
    }
}

/// Handles a follower's report of the queries that it served. Ignores the report if this server is no longer
/// the leader.
pub(crate) fn on_query_count(node: &mut Node, leader: Option<&mut Leader>, count: QueryCount) {
    if let Some(leader) = leader {
        leader.on_query_count(node, count);
    }
}

/// Reports the number of queries on a read-only connection to the leader, which may be this server.
pub(crate) fn report_queries(node: &mut Node, leader: Option<&mut Leader>, count: QueryCount) {
    if let Some(leader) = leader {
        return leader.on_query_count(node, count);
    }
    let leader = node.raft.as_ref().and_then(|raft| raft.leader());
    let Some(id) = leader.and_then(|leader| node.peers.outgoing.get(&leader).copied()) else { return };
    node.send_message(id, ServerMessage::QueryCount(count));
}
