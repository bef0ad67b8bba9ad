//! Clients that have seen more than the cluster has. That shows that all servers were restored from an older copy.

use core::time::Duration;

use atomix_protocol::client::{Attach, ClientResponse, EndReason, History, Seen};
use atomix_protocol::{Index, LinkId, LocalTime, limits};

use crate::engine::Engine;

impl Engine {
    pub(crate) fn on_seen(&mut self, id: LinkId, seen: Seen) {
        if let Some(client) = self.links.client_mut(id) {
            client.seen = Some(seen);
        }
    }

    /// Returns whether the client of a link has seen entries that are not applied here.
    pub(crate) fn is_ahead(&self, id: LinkId) -> bool {
        self.links.client(id).and_then(|client| client.seen).is_some_and(|seen| !self.table.has_seen(&seen))
    }

    /// Confirms the leadership before it is decided whether a client that is ahead comes from another history. A deposed leader
    /// lacks entries too.
    pub(crate) fn confirm_before_attaching(&mut self, now: LocalTime, id: LinkId, attach: Attach) {
        let read = self.reads.next_number();
        match self.raft.as_mut().map(|raft| raft.read_by_round(now, read)) {
            Some(Ok(())) => {
                self.reads.attachments.insert(read, (id, attach));
            }
            _ => self.respond(id, self.not_leader()),
        }
    }

    /// Decides on clients that are ahead. A quorum has confirmed that this server led when they attached, so it has every entry
    /// of its cluster that they can have seen.
    pub(crate) fn attach_confirmed(&mut self, now: LocalTime, reads: &[u64], index: Index) {
        for read in reads {
            let Some((id, attach)) = self.reads.attachments.remove(read) else { continue };
            if self.links.client(id).is_none() {
                // The client has disconnected. It may be attached on another link.
                continue;
            }
            let (applied, _) = self.table.applied();
            if applied < index {
                self.confirm_before_attaching(now, id, attach);
            } else if self.is_ahead(id) {
                let (session, reason) = (attach.session, EndReason::Restored);
                self.respond(id, ClientResponse::Ended { session, reason });
            } else {
                self.attach(now, id, attach);
            }
        }
    }

    /// Sends clients that are ahead to the next leader, because this server no longer leads.
    pub(crate) fn redirect_unconfirmed(&mut self, reads: &[u64]) {
        for read in reads {
            if let Some((id, _)) = self.reads.attachments.remove(read) {
                self.respond(id, self.not_leader());
            }
        }
    }

    /// Sends a client the latest leadership in the log, if the client has sent what it has seen.
    pub(crate) fn tell_history(&mut self, now: LocalTime, id: LinkId) {
        let leadership = self.table.leadership();
        let settled_in_ms = self.settled_in(now).as_millis().try_into().unwrap_or(u64::MAX);
        let states = self.links.client(id).is_some_and(|client| client.seen.is_some());
        if states && (leadership.is_some() || settled_in_ms > 0) {
            self.respond(id, ClientResponse::History(History { leadership, settled_in_ms }));
        }
    }

    /// Returns how long clients of a lost history may still count on their sessions. Only a leader knows that; others return zero.
    ///
    /// The time runs from the start of this process. It is the longest session timeout that servers grant, if an operator has limited that.
    /// Otherwise it is the longest one in the copy, and at least the default.
    fn settled_in(&mut self, now: LocalTime) -> Duration {
        if !self.is_established() {
            return Duration::ZERO;
        }
        let Some(restored) = &mut self.disk.restored else { return Duration::ZERO };
        let settled_at = *restored.settled_at.get_or_insert_with(|| {
            let of_copy = self.table.sessions().take_while(|(session, _)| session.0 <= restored.last.0);
            let longest = of_copy.map(|(_, timeout)| timeout).max().unwrap_or_default();
            let limit =
                Some(self.options.session_timeouts.1).filter(|limit| *limit < limits::SESSION_TIMEOUT_MAX);
            let longest = limit.unwrap_or(limits::SESSION_TIMEOUT).max(longest);
            // Clients receive whole milliseconds, so the time is rounded up.
            restored.began + longest + Duration::from_millis(1)
        });
        settled_at.since(now)
    }

    /// Reports a new leadership to the clients that read here, before any answer that shows its entries.
    pub(crate) fn tell_readers(&mut self, now: LocalTime) {
        let latest = self.table.leadership();
        if self.reads.reported == latest {
            return;
        }
        self.reads.reported = latest;
        let readers: Vec<LinkId> = self.links.readers().collect();
        readers.into_iter().for_each(|id| self.tell_history(now, id));
    }
}
