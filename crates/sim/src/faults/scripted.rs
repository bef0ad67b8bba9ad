//! Methods with which a test injects specific faults explicitly.

use std::time::Duration;

use rand::RngExt;

use super::{Fault, Injection};
use crate::World;
use crate::shared::{micros, state};
use crate::world::Kind;

/// How long, in virtual time, this module's methods wait for the cluster before they panic.
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);

impl World {
    /// Injects `fault` on the named machine, for a duration of `time`.
    ///
    /// This method doesn't advance virtual time. Instantaneous faults, such as [`Fault::ResetConnections`],
    /// ignore `time`.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use atomix_sim::{Fault, Simulation};
    /// # Simulation::seeds(0..1).check(|world| {
    /// world.cluster(3);
    /// let old = world.leader();
    /// world.inject(&old, Fault::Pause, Duration::from_secs(5));
    /// world.run_for(Duration::from_secs(4));
    /// assert_ne!(world.leader(), old);
    /// # });
    /// ```
    ///
    /// # Panics
    /// Panics if there is no machine with this name, or if the fault doesn't apply to that machine. For
    /// example, a disk fault applies only to a machine that runs a server.
    #[track_caller]
    pub fn inject(&mut self, machine: &str, fault: Fault, time: Duration) {
        let name = machine;
        let machine = self.machine(machine);
        let hits_network = matches!(fault, Fault::PauseAtCall | Fault::Isolate | Fault::Partition);
        assert!(
            hits_network || self.slots[machine].kind != Kind::Service,
            "{fault:?} can't be applied to `{name}`, because it is a service; isolate it instead"
        );
        let has_cluster = !state().servers.is_empty();
        assert!(
            has_cluster || !fault.needs_server(),
            "{fault:?} needs a cluster: call `cluster` or `replicas` first"
        );
        assert!(
            self.service.is_some() || !fault.needs_instances(),
            "{fault:?} needs a service: call `instances` first"
        );
        let has_server = state().servers.contains(&machine);
        assert!(
            has_server || !fault.hits_server(),
            "{fault:?} can't be applied to `{name}`, because it doesn't run a server"
        );
        let until = state().now + micros(time);
        let detail = self.faults.random();
        self.begin(Injection { fault, machine, until, detail, random_faults_end: None });
    }

    /// Partitions the network between two groups of machines, in both directions, for a duration of `time`.
    ///
    /// This method doesn't advance virtual time.
    ///
    /// # Panics
    /// Panics if one of the names isn't the name of a machine.
    #[track_caller]
    pub fn partition(&mut self, these: &[&str], those: &[&str], time: Duration) {
        self.cut_between(these, those, true, time);
    }

    /// Blocks packets from `senders` to `receivers` for a duration of `time`.
    ///
    /// Unlike with [`World::partition`], packets in the opposite direction still arrive. This method doesn't
    /// advance virtual time.
    ///
    /// # Panics
    /// Panics if one of the names isn't the name of a machine.
    #[track_caller]
    pub fn partition_one_way(&mut self, senders: &[&str], receivers: &[&str], time: Duration) {
        self.cut_between(senders, receivers, false, time);
    }

    #[track_caller]
    fn cut_between(&mut self, senders: &[&str], receivers: &[&str], is_mutual: bool, time: Duration) {
        let mut others = Vec::new();
        for receiver in receivers {
            others.push(self.machine(receiver));
        }
        for sender in senders {
            let machine = self.machine(sender);
            let mut state = state();
            let until = state.now + micros(time);
            state.mark("fault: Partition");
            state.separate(machine, &others, (true, is_mutual), until, false);
        }
    }

    /// Runs the simulation until the cluster has a leader, and returns the name of the leader's machine.
    ///
    /// A leader that is paused or partitioned still counts as the leader until it steps down or another
    /// server is elected.
    ///
    /// # Panics
    /// Panics if there is no leader within ten minutes of virtual time.
    #[track_caller]
    pub fn leader(&mut self) -> String {
        self.run_while(WAIT_TIMEOUT, |_| state().leader.is_none());
        let state = state();
        let name = state.leader.map(|leader| state.machines[leader].name.clone());
        drop(state);
        name.expect(
            "there is no leader; start a cluster, and clear any faults that prevent a majority \
             of the servers from communicating",
        )
    }

    /// Transfers leadership to another server, and returns the name of the new leader's machine.
    ///
    /// This method runs the simulation until the new leader is elected.
    ///
    /// # Panics
    /// Panics if the cluster has fewer than two servers, or if no other server becomes the leader within ten
    /// minutes of virtual time.
    #[track_caller]
    pub fn change_leader(&mut self) -> String {
        assert!(state().servers.len() > 1, "a leader change needs a cluster with more than one server");
        let old = self.leader();
        let machine = self.machine(&old);
        // Retry, because a leader rejects the transfer until it has heard from the other servers.
        for _ in 0..WAIT_TIMEOUT.as_secs() {
            self.inject(&old, Fault::ChangeLeader, Duration::ZERO);
            self.run_while(Duration::from_secs(1), |_| state().leader == Some(machine));
            let new = self.leader();
            if new != old {
                return new;
            }
        }
        panic!(
            "`{old}` didn't transfer its leadership; first clear any faults that make the other servers \
             unavailable"
        )
    }

    /// Cuts a machine off from the servers and runs the simulation until one of the machine's sessions
    /// expires.
    ///
    /// # Panics
    /// Panics if there is no machine with this name, or if none of its sessions expires within ten minutes of
    /// virtual time.
    #[track_caller]
    pub fn end_session(&mut self, machine: &str) {
        let number = self.machine(machine);
        let is_connected = self.run_while(WAIT_TIMEOUT, |_| state().sessions_of(number).is_empty());
        assert!(
            is_connected,
            "`{machine}` didn't open a session; if its program does connect, check that no `tracing` \
             feature disables the DEBUG level, which the simulator uses to detect sessions"
        );
        let sessions = state().sessions_of(number);
        self.inject(machine, Fault::EndSession, WAIT_TIMEOUT);
        let has_expired = self.run_while(WAIT_TIMEOUT, |_| !state().has_expired_one_of(&sessions));
        assert!(
            has_expired,
            "none of the sessions of `{machine}` expired; make sure that its program doesn't close or drop \
             its client"
        );
    }
}
