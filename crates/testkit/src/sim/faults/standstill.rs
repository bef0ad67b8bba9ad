//! Pauses a machine after it serves a read under its lease, but before it sends the response. If the lease
//! expires during the pause, the server must not send that response.

use atomix_engine::Output;
use atomix_protocol::LocalTime;

use crate::sim::checks::{Check, lease_safety};
use crate::sim::devices::network::Node;
use crate::sim::nodes::raft_only::ServerOutput;
use crate::sim::nodes::server::Machine;
use crate::sim::run::settings::MILLISECOND;
use crate::sim::run::world::World;
use crate::sim::trace::Actor;
use crate::sim::trace::wording::span;

/// Probability that a machine pauses after a read by lease.
const STANDSTILL: f64 = 0.02;

impl World {
    /// Whether the machine pauses between the read of the state and the next look at the clock. Only reads by
    /// lease depend on that.
    pub(crate) fn stands_still(&mut self, emitted: &[ServerOutput]) -> bool {
        let by_lease = |one: &ServerOutput| {
            matches!(
                one,
                ServerOutput::Common(Output::Answer { .. }) | ServerOutput::ReadsReady(_, _, Some(_))
            )
        };
        self.faults.enabled
            && !self.settings.promise.is_zero()
            && emitted.iter().any(by_lease)
            && self.randoms.lease.chance(STANDSTILL)
    }

    pub(crate) fn stand_still(&mut self, server: Node, emitted: Vec<ServerOutput>) -> Check {
        let longest = 4 * self.settings.longest_election();
        let wait = self.randoms.lease.range(MILLISECOND, longest);
        self.servers[server].paused += 1;
        self.trace_change(Actor::Server(server), |_| {
            format!("is paused for {:?} between a read by lease and its answer", span(wait))
        });
        let epoch = self.servers[server].epoch;
        self.call_after(wait, move |world| world.on_resume(server, epoch, emitted));
        Ok(())
    }

    pub(crate) fn on_resume(&mut self, server: Node, epoch: u32, emitted: Vec<ServerOutput>) -> Check {
        let at = &mut self.servers[server];
        if at.lives(epoch) && at.paused > 1 {
            // Another fault still pauses the process.
            self.call_after(MILLISECOND, move |world| world.on_resume(server, epoch, emitted));
            return Ok(());
        }
        at.paused -= 1;
        if !at.lives(epoch) {
            // The paused process has ended. Its successor on the same machine continues.
            return self.wake_server(server);
        }
        self.finish_step(server, emitted)?;
        self.step(server)
    }

    /// An answer is sent before the lease ends that confirms it.
    pub(crate) fn answer_by_lease(&mut self, server: Node, answer: Output, end: LocalTime) -> Check {
        let local = self.servers[server].clock.read(self.now);
        let Some(Machine::Full(engine)) = self.servers[server].machine_mut() else { return Ok(()) };
        let Some(output) = engine.in_time(answer, &|| local) else {
            // The lease has ended. The server handles the consequences at once.
            self.wake_after(1, server);
            return Ok(());
        };
        lease_safety::check_answer(local, end)?;
        self.carry_out_common(server, output)
    }
}
