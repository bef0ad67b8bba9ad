//! Queries: who may answer them, and when.

use atomix_protocol::client::{
    AnswerHeader, ClientResponse, Consistency, EndReason, NotAnswered, QueryHeader,
};
use atomix_protocol::codec::Frame;
use atomix_protocol::question::Delivered;
use atomix_protocol::{GroupId, Index, LinkId, LocalTime, SessionId};
use atomix_session::{Action, QueryContext};
use bytes::Bytes;

use crate::accounts::Amounts;
use crate::engine::Engine;
use crate::output::Output;
use crate::waiting_reads::{LateRead, READ_OVERHEAD, Waiting};

/// Most waiting reads of one link.
const READS: usize = 4_096;

/// Most memory that the waiting queries of all links take together.
const READ_BYTES: usize = 64 << 20;

/// A follower answers from its own state while the last heartbeat is at most this many heartbeat intervals old.
const FRESH_HEARTBEATS: u32 = 2;

impl Engine {
    pub(crate) fn query(
        &mut self,
        now: LocalTime,
        link: LinkId,
        session: SessionId,
        header: QueryHeader,
        query: Bytes,
    ) {
        let Some(client) = self.links.client_mut(link) else { return };
        if query.len() > self.options.command_bytes {
            self.turn_away(now, link, "the query is too large");
            return;
        }
        let bytes = query.len() + READ_OVERHEAD;
        if client.reads >= READS
            || self.reads.bytes + bytes > READ_BYTES
            || self.limit_bytes(link, bytes).is_err()
        {
            let (ticket, reason) = (header.ticket, NotAnswered::Busy);
            self.respond(link, ClientResponse::NotAnswered { ticket, reason });
            return;
        }
        let fresh = self.options.raft.heartbeat * FRESH_HEARTBEATS;
        let served = match (&self.raft, header.consistency) {
            (None, _) => false,
            (Some(_), Consistency::Linearizable) => self.leader.is_some(),
            (Some(raft), Consistency::Sequential | Consistency::Causal) => raft.is_fresh(now, fresh),
        };
        if !served {
            self.redirect(link, header.ticket);
            return;
        }
        let read = self.add_read(now, LateRead { link, session, header, query });
        if header.consistency == Consistency::Linearizable {
            let refused = self.raft.as_mut().is_none_or(|raft| raft.read(now, read).is_err());
            if refused {
                self.fail_reads(&[read]);
            }
        } else {
            self.confirm_reads(&[read], Index::ZERO, false);
            self.serve_reads();
        }
    }

    fn add_read(&mut self, now: LocalTime, read: LateRead) -> u64 {
        if let Some(client) = self.links.client_mut(read.link) {
            let bytes = read.query.len() + READ_OVERHEAD;
            client.reads += 1;
            client.read_bytes += bytes;
            self.accounts.add(&self.account_of(read.link), Amounts::bytes(bytes));
        }
        self.reads.add(read, now + self.options.read_wait)
    }

    /// Takes up a read whose answer came too late for the lease. A heartbeat round confirms it now.
    pub(crate) fn read_again(&mut self, now: LocalTime, late: LateRead) {
        self.stats.reads_too_late += 1;
        if self.links.client_mut(late.link).is_some() {
            let read = self.add_read(now, late);
            self.confirm_by_round(now, read);
        }
    }

    fn confirm_by_round(&mut self, now: LocalTime, read: u64) {
        let refused = self.raft.as_mut().is_none_or(|raft| raft.read_by_round(now, read).is_err());
        if refused {
            self.fail_reads(&[read]);
        }
    }

    /// Marks reads as confirmed. Either a heartbeat round has begun after they came, or the lease allows them for now. Otherwise the
    /// client accepts a state as fresh as this server's.
    pub(crate) fn confirm_reads(&mut self, reads: &[u64], index: Index, lease: bool) {
        let (applied, _) = self.table.applied();
        for read in reads {
            let waits = self.reads.confirm(*read, index, lease).is_some_and(|index| index > applied);
            self.stats.reads_waited += u64::from(waits);
        }
    }

    fn redirect(&mut self, link: LinkId, ticket: u64) {
        self.stats.reads_redirected += 1;
        let reason = NotAnswered::Redirect(self.leader_address());
        self.respond(link, ClientResponse::NotAnswered { ticket, reason });
    }

    fn take_read(&mut self, read: u64) -> Option<LateRead> {
        let Waiting { read, .. } = self.reads.remove(read)?;
        if let Some(client) = self.links.client_mut(read.link) {
            let bytes = read.query.len() + READ_OVERHEAD;
            client.reads -= 1;
            client.read_bytes -= bytes;
            self.accounts.release(&self.account_of(read.link), Amounts::bytes(bytes));
        }
        Some(read)
    }

    /// Sends the clients of reads that can no longer be confirmed here to the leader.
    pub(crate) fn fail_reads(&mut self, reads: &[u64]) {
        for read in reads {
            if let Some(read) = self.take_read(*read) {
                self.redirect(read.link, read.header.ticket);
            }
        }
    }

    pub(crate) fn redirect_reads(&mut self, link: LinkId) {
        let reads = self.reads.of_link(link);
        self.fail_reads(&reads);
    }

    pub(crate) fn expire_reads(&mut self, now: LocalTime) {
        while let Some(read) = self.reads.first_expired(now) {
            if let Some(read) = self.take_read(read) {
                let (ticket, reason) = (read.header.ticket, NotAnswered::TimedOut);
                self.respond(read.link, ClientResponse::NotAnswered { ticket, reason });
            }
        }
    }

    /// Answers all reads that the state as it is now can answer.
    pub(crate) fn serve_reads(&mut self) {
        self.tell_readers(self.now);
        let (index, _) = self.table.applied();
        self.reads.take_reached(index);
        let mut cursor = 0;
        while let Some(read) = self.reads.by_sequence.range(cursor..).next().copied() {
            cursor = read + 1;
            self.serve_read(read);
        }
    }

    /// Answers a query whose index is applied, unless it has to wait for something else.
    pub(crate) fn serve_read(&mut self, read: u64) {
        let Some(waiting) = self.reads.get_mut(read) else { return };
        let LateRead { link, session, header, .. } = waiting.read;
        let Some(info) = self.table.session(session) else {
            self.take_read(read);
            self.respond(link, ClientResponse::Ended { session, reason: EndReason::Unknown });
            return;
        };
        if info.last_sequence < header.after_sequence {
            self.stats.reads_waited += u64::from(!core::mem::replace(&mut waiting.waits_for_sequence, true));
            return;
        }
        let now = self.now;
        let leased =
            self.raft.as_ref().and_then(atomix_raft::Raft::lease_until).filter(|until| now <= *until);
        let not_after = leased.filter(|_| waiting.lease);
        if waiting.lease && not_after.is_none() {
            // The read waited for longer than the lease lasts.
            self.stats.reads_too_late += 1;
            self.reads.unconfirm(read);
            self.confirm_by_round(now, read);
            return;
        }
        // The rules are those of the state that the answer shows.
        let query = waiting.read.query.clone();
        if self.authorize(link, Action::Query(session, &query)).is_err() {
            self.take_read(read);
            let reason =
                if self.links.knows_access(link) { NotAnswered::Forbidden } else { NotAnswered::Busy };
            return self.respond(link, ClientResponse::NotAnswered { ticket: header.ticket, reason });
        }
        let (index, time) = self.table.applied();
        let body = match Delivered::decode(&query) {
            // Only a leader knows what clients have acknowledged.
            Some(_) if self.leader.is_none() => return self.fail_reads(&[read]),
            Some(Delivered { index }) => {
                if self.awaits_delivery(read, index) {
                    self.reads.by_sequence.remove(&read);
                    return;
                }
                Delivered::answer()
            }
            None => {
                let cx = QueryContext { index, time, session, levels: self.table.levels() };
                self.machine.query(&cx, &query)
            }
        };
        let answer = AnswerHeader { ticket: header.ticket, index, event_index: info.needed_event };
        let answer = ClientResponse::Answer(answer, body);
        let Some(read) = self.take_read(read) else { return };
        self.counters.queries_answered += 1;
        match not_after {
            Some(not_after) => {
                self.stats.reads_by_lease += 1;
                let frame = Frame::Response(answer).encode(GroupId::DEFAULT);
                self.push(Output::Answer { link, frame, not_after, read });
            }
            None => self.respond(link, answer),
        }
    }
}
