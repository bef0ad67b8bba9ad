//! Checks of reads by lease: the promises of followers, and the time of the answers.

use atomix_engine::Output;
use atomix_protocol::LocalTime;
use atomix_raft::Raft;

use crate::sim::checks::Check;
use crate::sim::checks::checkers::id_of;
use crate::sim::devices::network::Node;
use crate::sim::nodes::raft_only::Emitted;
use crate::sim::nodes::server::Machine;
use crate::sim::run::settings::MILLISECOND;
use crate::sim::run::world::World;

/// Probability that a machine pauses after a read by lease.
const STANDSTILL: f64 = 0.02;

impl World {
    /// Whether the machine pauses between the read of the state and the next look at the clock. Only reads by
    /// lease depend on that.
    pub(crate) fn stands_still(&mut self, emitted: &[Emitted]) -> bool {
        let by_lease = |one: &Emitted| {
            matches!(one, Emitted::Common(Output::Answer { .. }) | Emitted::ReadsReady(_, _, Some(_)))
        };
        self.faults_on
            && !self.settings.promise.is_zero()
            && emitted.iter().any(by_lease)
            && self.randoms.lease.chance(STANDSTILL)
    }

    pub(crate) fn stand_still(&mut self, server: Node, emitted: Vec<Emitted>) -> Check {
        let longest = 4 * self.settings.longest_election();
        let wait = self.randoms.lease.range(MILLISECOND, longest);
        self.servers[server].paused += 1;
        self.trace.change(self.now, || format!("server {} stands still behind a read", id_of(server)));
        let epoch = self.servers[server].epoch;
        self.call_after(wait, move |world| world.on_resume(server, epoch, emitted));
        Ok(())
    }

    pub(crate) fn on_resume(&mut self, server: Node, epoch: u32, emitted: Vec<Emitted>) -> Check {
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

    /// No server is elected while the last leader may still answer by its lease.
    pub(crate) fn check_leases(&self, elected: Node) -> Check {
        let Some(term) = self.servers[elected].raft().map(Raft::term) else { return Ok(()) };
        self.servers.iter().try_for_each(|other| {
            let id = id_of(other.number);
            let local = other.clock.read(self.now);
            let until = other.raft().filter(|raft| raft.term() < term).and_then(Raft::lease_until);
            check!("I24", until < Some(local), "elected, and at {local:?} {id} has a lease until {until:?}")
        })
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
        check!("I24", local <= end, "answers at {local:?} by a lease that ended at {end:?}")?;
        self.carry_out_common(server, output)
    }
}
