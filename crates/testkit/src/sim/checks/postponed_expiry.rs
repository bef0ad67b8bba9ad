//! [`Invariant::PostponedExpiry`]: an overloaded leader postpones expiry while clients wait to reconnect (S7).
//!
//! The simulator has no TLS handshakes that could overload a leader. Instead, this check disconnects the crowd,
//! lets its clients return one at a time, and reports a backlog to the leader.
//!
//! One client dies at the start, and the time at which its session expires shows how far the leader postponed
//! the timeouts. Too little violates `PostponedExpiry`, and too much violates [`Invariant::SessionExpiry`].

use atomix_protocol::{LocalTime, SessionId};

use crate::sim::checks::{Check, Failure, Invariant};
use crate::sim::devices::power_loss::CrashKind;
use crate::sim::run::coverage::Situation;
use crate::sim::run::random::Random;
use crate::sim::run::settings::{DRIFT, MILLISECOND, SECOND, Time};
use crate::sim::run::world::World;
use crate::sim::trace::wording::span;
use crate::sim::workload::crowd::TIMEOUT;

/// How often the check reports a backlog and looks for clients that have returned.
const STEP: Time = 10 * MILLISECOND;
/// A leader that keeps up has a backlog for one part in this many.
const LIGHT_LOAD: u64 = 10;
/// A storm without an election postpones expiry by at least this much, or not at all.
const MIN_POSTPONEMENT: Time = 1_500 * MILLISECOND;
/// The time without reconnects after which the leader considers the previous storm over.
const CALM: Time = 2_500 * MILLISECOND;

/// Why all clients have to reconnect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Election,
    /// The leader stays the same, as it does when a proxy restarts.
    LostConnections,
}

/// A reconnect storm in progress.
struct Storm {
    cause: Cause,
    /// Whether the leader has a backlog all the time.
    is_overloaded: bool,
    began: Time,
    /// The time from the start of the storm until the most recent return of a client.
    lasted: Time,
    /// The clients that haven't returned yet, each with its validity before the storm.
    waiting: Vec<(usize, LocalTime)>,
}

impl Storm {
    /// Returns the earliest and the latest time after the start of the storm at which the dead client's session
    /// should expire, if clocks and messages were perfect.
    fn expiry(&self) -> (Time, Time) {
        let (least, most) = match (self.cause, self.is_overloaded) {
            (Cause::Election, true) => (self.lasted, self.lasted),
            (Cause::Election, false) => (2 * self.lasted / LIGHT_LOAD, 2 * self.lasted / LIGHT_LOAD),
            (Cause::LostConnections, true) => (MIN_POSTPONEMENT, self.lasted),
            // The timeout counts from the last keep-alive, and clients send three for each timeout.
            (Cause::LostConnections, false) => return (TIMEOUT * 2 / 3, TIMEOUT),
        };
        (TIMEOUT + least, TIMEOUT + most)
    }
}

impl World {
    /// Causes a reconnect storm, and checks which sessions expire and when.
    pub(super) fn expect_postponed_expiry(&mut self, cause: Cause, random: &mut Random) -> Check {
        self.run(self.now + CALM, |_| false)?;
        let dead = self.settings.crowd().start;
        let crowd = self.settings.crowd();
        let sessions: Vec<SessionId> = crowd.filter_map(|client| self.clients[client].session.id).collect();
        let Some((&dead_session, live_sessions)) = sessions.split_first() else { return Ok(()) };
        self.stop_client(dead);
        let mut storm = self.begin_storm(cause, random)?;

        let term = self.latest_term();
        let has_ended = |world: &World, session| world.model.sessions[&session].ended.is_some();
        let tolerance = self.renewal_time() + SECOND / 4;
        // The leader's clock may be slow, and the leader takes a late heartbeat for a short stall.
        let limit = |storm: &Storm| storm.expiry().1 * 115 / 100 + tolerance;
        while !has_ended(self, dead_session) && self.now - storm.began <= limit(&storm) {
            self.continue_storm(&mut storm)?;
        }
        if self.latest_term() == term {
            let (passed, lasted) = (self.now - storm.began, span(storm.lasted));
            let seen = format!("{:?} into a storm whose last client returned after {lasted:?}", span(passed));
            check!(
                Invariant::SessionExpiry,
                has_ended(self, dead_session),
                "the dead client's session {dead_session} is still open {seen}"
            )?;
            let earliest = (storm.expiry().0 as f64 / (1.0 + DRIFT)) as Time;
            check!(
                Invariant::PostponedExpiry,
                passed + tolerance >= earliest,
                "session {dead_session} expired only {seen}"
            )?;
            if storm.is_overloaded {
                let lost = live_sessions.iter().find(|session| has_ended(self, **session));
                check!(Invariant::PostponedExpiry, lost.is_none(), "a waiting client lost {lost:?}")?;
                let situation = match cause {
                    Cause::Election => Situation::ExpiryPostponedAfterElection,
                    Cause::LostConnections => Situation::ExpiryPostponedByStorm,
                };
                self.coverage.count(situation, 1);
            }
        }
        self.start_client(dead)
    }

    /// Disconnects the running clients of the crowd, and schedules their returns. Without postponement, the last
    /// ones would return too late.
    fn begin_storm(&mut self, cause: Cause, random: &mut Random) -> Result<Storm, Failure> {
        let is_overloaded = random.chance(0.6);
        self.trace.change(self.now, || {
            let load = if is_overloaded { "is overloaded" } else { "keeps up" };
            format!("end phase: the crowd reconnects ({cause:?}), and the leader {load}")
        });
        let running = self.settings.crowd().filter(|client| self.clients[*client].core.is_some());
        let waiting: Vec<_> = running.map(|client| (client, self.validity(client))).collect();
        for (client, _) in &waiting {
            self.clients[*client].paused += 1;
            for connection in self.network.connections_of(self.servers.len() + client) {
                self.network.reset(self.now, connection, false);
            }
        }
        self.settle_network();
        if let Some(leader) = self.leader().filter(|_| cause == Cause::Election) {
            self.crash(leader, CrashKind::Process, false, random);
            self.end_all()?;
            self.expect_leader("before the crowd returns")?;
        }
        let pace = if cause == Cause::Election { 50 } else { 35 } * MILLISECOND;
        for (&(client, _), position) in waiting.iter().zip(1..) {
            self.call_after(position * pace, move |world| {
                world.clients[client].paused -= 1;
                world.wake_client(client)
            });
        }
        Ok(Storm { cause, is_overloaded, began: self.now, lasted: 0, waiting })
    }

    /// Runs one step of the storm. The backlog continues after the last client has returned, because a backlog
    /// alone must not postpone anything.
    fn continue_storm(&mut self, storm: &mut Storm) -> Check {
        if let Some(leader) = self.leader() {
            self.report_backlog(leader, if storm.is_overloaded { STEP } else { STEP / LIGHT_LOAD });
        }
        self.run(self.now + STEP, |_| false)?;
        let has_returned = |(client, before): &mut (usize, LocalTime)| self.validity(*client) > *before;
        if storm.waiting.extract_if(.., has_returned).count() > 0 {
            storm.lasted = self.now - storm.began;
        }
        Ok(())
    }
}
