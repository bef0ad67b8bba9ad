//! The information that the session table keeps for operators: a description of each session's client, and
//! the times of log entries. No decision depends on this information (S16).
//!
//! Servers only keep it once the [`CLIENTS`] feature is enabled, so that their state matches that of older
//! versions until then.

use std::ops::RangeInclusive;
use std::sync::Arc;

use atomix_protocol::introduction::Description;
use atomix_protocol::overview::{ClientInfo, Elapsed};
use atomix_protocol::{ClusterTime, Entry, EntryKind, EntryNumber, SessionId, codec};
use bytes::Bytes;

use super::timeline::Timeline;
use super::{State, Table};
use crate::server::levels::CLIENTS;

/// The `clients` part of a snapshot, which consists of the delta-encoded timeline and the client
/// descriptions, sorted by session.
type Image = (Vec<(u64, u64)>, Vec<Description>);

/// The client of a session that has ended.
#[derive(Clone, Debug)]
pub(super) struct FormerClient {
    pub(super) session: SessionId,
    pub(super) principal: String,
    pub(super) description: Option<Arc<Description>>,
}

/// Combines a session's authenticated name and optional description into a `ClientInfo`.
pub(super) fn client_info(
    session: SessionId,
    principal: &str,
    description: Option<&Description>,
) -> ClientInfo {
    let mut client = ClientInfo::default();
    client.session = session;
    match principal.strip_prefix('@') {
        Some(host) => client.address = non_empty(host),
        None => client.name = non_empty(principal),
    }
    if let Some(description) = description {
        client.address = non_empty(&description.address);
        client.reported.clone_from(&description.reported);
    }
    client
}

impl Table {
    /// Returns information about the client of an open session, or of the session that ended most recently.
    /// Returns `None` for any other session.
    #[must_use]
    pub fn client(&self, session: SessionId) -> Option<ClientInfo> {
        let (principal, description) = match self.state.sessions.get(&session) {
            Some(record) => (&record.principal, &record.description),
            None => {
                let former = self.state.former_client.as_ref().filter(|former| former.session == session)?;
                (&former.principal, &former.description)
            }
        };
        Some(client_info(session, principal, description.as_deref()))
    }

    /// Returns `true` if the servers keep client descriptions and the times of log entries.
    #[must_use]
    pub fn keeps_clients(&self) -> bool {
        self.state.keeps_clients()
    }

    /// Returns `true` if a session is open, but no log entry has described its client yet.
    #[must_use]
    pub fn lacks_description(&self, session: SessionId) -> bool {
        self.state.sessions.get(&session).is_some_and(|record| record.description.is_none())
    }

    /// Returns the IDs of the open sessions within a range, in ascending order.
    pub fn sessions_in(&self, ids: RangeInclusive<SessionId>) -> impl Iterator<Item = SessionId> + '_ {
        let (first, last) = ids.into_inner();
        self.state.sessions.range(first..).map(|(session, _)| *session).take_while(move |id| *id <= last)
    }

    /// Returns the cluster time that passed between the applied entry at `index` and `now`.
    #[must_use]
    pub fn elapsed(&self, index: EntryNumber, now: ClusterTime) -> Elapsed {
        self.state.timeline.elapsed(index, now)
    }
}

impl State {
    fn keeps_clients(&self) -> bool {
        // Check the timeline first, because that is cheaper than looking up the feature. The timeline is
        // nonempty from the first entry after the feature was enabled.
        !self.timeline.is_empty() || self.levels.of(CLIENTS) > 0
    }

    /// Records the time of a log entry and, if the entry is a client description, stores that description
    /// (S16).
    pub(super) fn note_for_operators(&mut self, entry: &Entry) {
        if !self.keeps_clients() {
            return;
        }
        self.timeline.note(self.index, self.time);
        if entry.kind == EntryKind::Session
            && let Some(description) = Description::decode(&entry.payload)
            && let Some(record) = self.sessions.get_mut(&description.session)
        {
            record.description.get_or_insert_with(|| Arc::new(description));
        }
    }

    /// Encodes the `clients` part of a snapshot. The part is empty until the feature is enabled, so that
    /// older servers can read the snapshot.
    pub(super) fn clients_part(&self) -> Bytes {
        if self.timeline.is_empty() {
            return Bytes::new();
        }
        let descriptions = self.sessions.values().filter_map(|record| record.description.as_deref());
        codec::to_bytes(&(self.timeline.differences(), Vec::from_iter(descriptions)))
    }

    /// Restores the `clients` part of a snapshot, or returns `None` if it is malformed. The sessions must be
    /// restored first.
    pub(super) fn read_clients(&mut self, part: &Bytes) -> Option<()> {
        let (differences, descriptions): Image = codec::from_bytes(part).ok()?;
        if differences.is_empty() || !descriptions.is_sorted_by(|a, b| a.session < b.session) {
            return None;
        }
        self.timeline = Timeline::read(&differences, self.index, self.time)?;
        for description in descriptions {
            let record = self.sessions.get_mut(&description.session)?;
            record.description = Some(Arc::new(description));
        }
        Some(())
    }
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.into())
}
