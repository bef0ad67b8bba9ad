//! Sends and resends commands and queries, and chooses the connection for each query.
//!
//! Submitting a call doesn't encode it. The calls that go into flight are normally encoded together, in the
//! next iteration of the driver's loop.

use std::time::Duration;

use atomix_protocol::codec::FrameBuffer;
use atomix_protocol::{LocalTime, Sequence};

use super::connection::LinkRole;
use super::{Core, MAX_RESEND_PAUSE, Output, RESEND_PAUSE};

/// How long linearizable reads go to the leader after the read connection failed or forced a query to be
/// retried.
const READER_AVOIDED: Duration = Duration::from_secs(1);
/// The longest time for which linearizable reads avoid the read connection. The period starts at
/// `READER_AVOIDED`, and doubles after each repeated failure.
const MAX_AVOIDANCE: Duration = Duration::from_secs(30);

/// Determines which queries may use the read connection.
#[derive(Debug, Default)]
pub(super) struct ReaderUse {
    pub(super) is_only_linearizable: bool,
    /// Linearizable reads go to the leader instead of the read connection until this time. `avoided_for` is
    /// the length of that period.
    avoided_until: LocalTime,
    avoided_for: Duration,
}

impl Core {
    /// Sends the in-flight calls that are due to be sent or resent.
    pub(super) fn send_calls(&mut self, now: LocalTime) {
        if let Some(first) = self.unsent.take() {
            self.send_commands(now, first, self.window.last_admitted());
        }
        self.resend_commands(now);
        if self.queries.has_pending() {
            self.send_queries(now);
        }
    }

    /// Returns whether a linearizable read should use the read connection.
    pub(super) fn reads_at_follower(&self, now: LocalTime) -> bool {
        let leader = self.link.as_ref().and_then(|link| link.server);
        let is_fit = self.reader.as_ref().is_some_and(|it| it.is_bound() && it.server != leader);
        is_fit && self.reader_use.avoided_until <= now
    }

    // Sends linearizable reads to the leader for a while. Implements Q6 of protocol/reads.md.
    pub(super) fn avoid_reader(&mut self, now: LocalTime) {
        let ReaderUse { avoided_until, avoided_for, .. } = &mut self.reader_use;
        if now < *avoided_until {
            return;
        }
        // Every attempt to use a lagging server delays some reads, so back off exponentially.
        let is_repeated = now < *avoided_until + *avoided_for;
        *avoided_for = if is_repeated { MAX_AVOIDANCE.min(2 * *avoided_for) } else { READER_AVOIDED };
        *avoided_until = now + *avoided_for;
    }

    /// Restricts the read connection to linearizable reads. Sequential and causal reads then go to the
    /// leader.
    #[doc(hidden)]
    pub fn read_only_linearizably_at_follower(&mut self) {
        self.reader_use.is_only_linearizable = true;
    }

    /// Sends the unanswered in-flight commands in `from..=through`, in order. Does nothing unless the main
    /// connection is bound.
    pub(super) fn send_commands(&mut self, now: LocalTime, from: Sequence, through: Sequence) {
        let Some(link) = self.bound_link() else { return };
        let Some(session) = self.session else { return };
        let through = self.sole_command().map_or(through, |sole| sole.min(through));
        self.unsent.take_if(|first| from <= *first && through >= self.window.last_admitted());
        let before = self.outputs.len();
        let mut buffer = FrameBuffer::default();
        self.window.send(from, through, session, self.events.acknowledged(), |header, body| {
            self.outputs.push(Output::Send(link, buffer.command(link, &header, body)));
        });
        if self.outputs.len() > before {
            // Every command also acknowledges the events that were delivered so far.
            self.events.acknowledging();
            self.note_request(now, link);
        }
    }

    /// Schedules a resend of the commands starting at `from`. The pause grows as long as the lowest
    /// unanswered sequence number doesn't advance.
    pub(super) fn resend_later(&mut self, now: LocalTime, from: Sequence) {
        if let Some((_, earliest)) = &mut self.resend.due {
            *earliest = from.min(*earliest);
            return;
        }
        let lowest = self.window.lowest_unanswered();
        let stuck = self.resend.stuck_at.replace(lowest) == Some(lowest);
        self.resend.tries = if stuck { self.resend.tries.saturating_add(1) } else { 0 };
        let pause = (RESEND_PAUSE * (1 << self.resend.tries.min(8))).min(MAX_RESEND_PAUSE);
        self.resend.due = Some((now + pause, from));
    }

    fn resend_commands(&mut self, now: LocalTime) {
        if let Some((_, from)) = self.resend.due.take_if(|(at, _)| *at <= now) {
            self.send_commands(now, from, self.window.last_submitted());
        }
    }

    fn send_queries(&mut self, now: LocalTime) {
        let (main, reader) = self.bound();
        let seen = self.seen;
        for (role, bound) in [(LinkRole::Reader, reader), (LinkRole::Main, main)] {
            if !bound {
                continue;
            }
            let Some(link) = self.link_mut(role).map(|link| link.id) else { continue };
            let accepts = |leader_only: bool| match role {
                LinkRole::Reader => !leader_only,
                // Without a bound read connection, all queries go to the leader.
                LinkRole::Main => leader_only || !reader,
            };
            let before = self.outputs.len();
            let mut buffer = FrameBuffer::default();
            self.queries.send(now, link, seen, accepts, |header, body| {
                self.outputs.push(Output::Send(link, buffer.query(link, &header, body)));
            });
            if self.outputs.len() > before {
                self.note_request(now, link);
            }
        }
    }
}
