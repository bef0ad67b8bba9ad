//! Applying committed entries, and telling clients the results.

use atomix_protocol::client::EndReason;
use atomix_protocol::{Entry, Index, LocalTime};
use atomix_session::table::Effect;

use crate::engine::Engine;
use crate::output::Notice;

impl Engine {
    /// Applies committed entries in order. Every server does, but only a leader has clients to answer.
    pub(crate) fn apply(&mut self, now: LocalTime, entries: &[Entry]) {
        for entry in entries {
            let mut effects = self.table.apply(entry, self.machine.as_mut());
            // A writer need not wait until many watchers are served. Its reply still follows its own events.
            if let [events @ .., Effect::Reply { atomic: false, .. }] = &effects[..]
                && events.len() > 1
                && events.iter().all(|effect| matches!(effect, Effect::Published { atomic: false, .. }))
            {
                effects.rotate_right(1);
            }
            for effect in effects {
                self.on_effect(now, effect);
            }
        }
        let Some(last) = entries.last().map(|entry| entry.id.index) else { return };
        if let Some(raft) = &mut self.raft {
            raft.applied(last);
        }
        self.accounts.applied(last);
        self.follow_rules(now);
        self.collect_traces(now);
        if let Some(leader) = &mut self.leader {
            leader.applied(now, last);
        }
    }

    fn on_effect(&mut self, now: LocalTime, effect: Effect) {
        let leads = self.leader.is_some();
        match effect {
            Effect::Opened { session, client, attempt, timeout, new } => {
                if let Some(leader) = self.leader.as_mut().filter(|_| new) {
                    leader.liveness.opened(now, session, timeout);
                }
                self.on_opened(now, client, attempt, session);
            }
            Effect::OpenRefused { client, attempt } => self.on_open_refused(now, client, attempt),
            Effect::Published { session, atomic } if leads => self.on_events(now, session, atomic),
            Effect::GivenUp { session } if leads => self.on_given_up(now, session),
            Effect::Trimmed { .. } if leads => self.stats.acknowledge_entries += 1,
            Effect::Published { .. } | Effect::GivenUp { .. } | Effect::Trimmed { .. } => {}
            Effect::Reply { session, header, body, kept, atomic } => {
                if !kept {
                    self.counters.commands_applied += 1;
                } else if leads {
                    self.counters.answered_from_table += 1;
                    self.mark_retry(header.index);
                }
                self.answer(session, header, body, atomic);
            }
            Effect::Gap { session, expected } => self.on_gap(session, expected),
            Effect::Ended { session, reason, new } => {
                if new {
                    self.forget_session(session);
                }
                if new && reason == EndReason::Expired {
                    self.counters.sessions_expired += 1;
                    self.stats.sessions_expired += 1;
                    self.notice(Notice::Expired(session));
                }
                self.on_ended(session, reason);
            }
        }
    }

    /// Counts a retry that is answered with the reply of the entry at `index`.
    pub(crate) fn mark_retry(&mut self, index: Index) {
        let since = self.leader.as_ref().map_or(Index::ZERO, |leader| leader.since);
        self.stats.retries_after_failover += u64::from(index < since);
        self.stats.retries_after_restart += u64::from(index <= self.stats.recovered_index);
        self.stats.retries_after_snapshot += u64::from(index <= self.stats.restored_index);
    }
}
