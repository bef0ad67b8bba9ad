//! [`Invariant::SlowCalls`]: slow resource code doesn't cause an election, and resource code that hangs only
//! affects its own server.
//!
//! Other faults could cause elections too, so these checks inject their faults after all the others have
//! stopped. While calls are slow, the [lasting validity](super::lasting_validity) check verifies that
//! sessions remain valid.

use atomix_protocol::Term;
use atomix_raft::Raft;

use crate::sim::checks::{Check, Invariant};
use crate::sim::faults::slow_calls::SlowCalls;
use crate::sim::faults::{Class, Target};
use crate::sim::nodes::server::Server;
use crate::sim::run::coverage::Situation;
use crate::sim::run::random::{Random, mix};
use crate::sim::run::settings::{SECOND, Time};
use crate::sim::run::world::World;

/// Duration of a fault that only the end of the check ends.
const UNTIL_CHECKED: Time = 1_000_000 * SECOND;

impl World {
    /// Makes the calls of all servers slow until all faults end, if this run has that class.
    pub(crate) fn begin_slow_calls(&mut self, random: &mut Random) {
        if self.faults.has(Class::LastingSlowCalls) {
            let how = SlowCalls::draw(true, true, random, &self.settings);
            self.trace.change(self.now, || format!("end phase: at each server, {how}"));
            self.slow_down_calls(Class::LastingSlowCalls, None, how, UNTIL_CHECKED, random);
        }
    }

    /// The leader of a term still leads, if calls are slow.
    pub(crate) fn check_term_stays(&self, term: Term) -> Check {
        if !self.faults.has(Class::LastingSlowCalls) {
            return Ok(());
        }
        let now = self.leader().and_then(|leader| self.servers[leader].raft()).map(Raft::term);
        check!(Invariant::SlowCalls, now == Some(term), "the leader of term {term} is gone after slow calls")
    }

    /// An entry does not return at the leader. That server is not ready, and another one leads and serves.
    pub(crate) fn expect_progress_beside_hung_call(&mut self, visitor: usize) -> Check {
        let mut random = Random::of(mix(self.seed, Class::HungResource.key()));
        let is_checked = self.faults.has(Class::HungResource) && random.chance(0.3);
        let Some(leader) = self.leader().filter(|leader| is_checked && self.others_decide(&[*leader])) else {
            return Ok(());
        };
        self.trace.change(self.now, || "end phase: the next entry hangs at the leader".into());
        let victim = Some(Target::Server(leader));
        self.slow_down_calls(
            Class::HungResource,
            victim,
            SlowCalls::hanging(true),
            UNTIL_CHECKED,
            &mut random,
        );
        self.stop_client(visitor);
        self.start_client(visitor)?;
        let is_replaced = |world: &World| {
            let hung = &world.servers[leader];
            let status = hung.engine().map(|engine| engine.status(hung.clock.read(world.now)));
            let other_leads = |server: &Server| server.number != leader && server.is_established();
            status.is_some_and(|status| status.resource_hangs() && !status.is_ready())
                && world.servers.iter().any(other_leads)
        };
        let deadline = self.progress_deadline() + 2 * self.settings.resource_timeout();
        self.expect(
            Invariant::SlowCalls,
            deadline,
            "a server leads or is ready while it hangs",
            is_replaced,
        )?;
        self.expect_progress(visitor)?;
        self.coverage.count(Situation::HungLeaderReplaced, 1);
        self.end_all()?;
        self.expect_leader("after the call has returned")?;
        self.expect_progress(visitor)
    }
}
