//! Faults that a test causes by hand.

use std::time::Duration;

use rand::RngExt;

use super::{Fault, Injection};
use crate::World;
use crate::shared::{micros, state};
use crate::world::Kind;

/// Maximum wait for the cluster in the methods that let time pass.
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);

impl World {
    /// Begins a fault that lasts for this time. No time passes. Faults that are over at once ignore the time.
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
    /// If no machine has this name, or the fault can't hit that machine.
    #[track_caller]
    pub fn inject(&mut self, machine: &str, fault: Fault, time: Duration) {
        let name = machine;
        let machine = self.machine(machine);
        let hits_network = matches!(fault, Fault::PauseAtCall | Fault::Isolate | Fault::Partition);
        assert!(
            hits_network || self.slots[machine].kind != Kind::Service,
            "`{name}` is a service, which {fault:?} can't hit: isolate it instead"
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
        assert!(has_server || !fault.hits_server(), "`{name}` runs no server, so {fault:?} can't hit it");
        let until = state().now + micros(time);
        let detail = self.faults.random();
        self.begin(Injection { fault, machine, until, detail, drawn_until: None });
    }

    /// Separates two groups of machines for this time, in both directions. No time passes.
    ///
    /// # Panics
    /// If no machine has one of the names.
    #[track_caller]
    pub fn partition(&mut self, these: &[&str], those: &[&str], time: Duration) {
        self.cut_between(these, those, true, time);
    }

    /// As [`World::partition`], in one direction: packets of `senders` don't reach `receivers`.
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

    /// Lets time pass until a server leads, and returns the name of its machine. A leader that is paused or
    /// cut off counts until another one is elected.
    ///
    /// # Panics
    /// If no server leads within ten minutes.
    #[track_caller]
    pub fn leader(&mut self) -> String {
        self.run_while(WAIT_TIMEOUT, |_| state().leader.is_none());
        let state = state();
        let name = state.leader.map(|leader| state.machines[leader].name.clone());
        drop(state);
        name.expect("no server leads: start a cluster, and end the faults that keep a majority apart")
    }

    /// Lets the leader hand over, and lets time pass until another server leads. Returns the name of its
    /// machine.
    ///
    /// # Panics
    /// If no other server leads within ten minutes.
    #[track_caller]
    pub fn change_leader(&mut self) -> String {
        assert!(state().servers.len() > 1, "a change of the leader needs a cluster of several servers");
        let old = self.leader();
        let machine = self.machine(&old);
        // A leader refuses until it has heard from the other servers.
        for _ in 0..WAIT_TIMEOUT.as_secs() {
            self.inject(&old, Fault::ChangeLeader, Duration::ZERO);
            self.run_while(Duration::from_secs(1), |_| state().leader == Some(machine));
            let new = self.leader();
            if new != old {
                return new;
            }
        }
        panic!("`{old}` does not hand over: end the faults that keep the other servers away")
    }

    /// Cuts a machine off from the servers, and lets time pass until one of its sessions has expired.
    ///
    /// # Panics
    /// If no session of the machine expires within ten minutes.
    #[track_caller]
    pub fn end_session(&mut self, machine: &str) {
        let number = self.machine(machine);
        let is_connected = self.run_while(WAIT_TIMEOUT, |_| state().sessions_of(number).is_empty());
        assert!(
            is_connected,
            "`{machine}` opens no session, or a feature of `tracing` removes the level DEBUG, which reports it"
        );
        let sessions = state().sessions_of(number);
        self.inject(machine, Fault::EndSession, WAIT_TIMEOUT);
        let has_expired = self.run_while(WAIT_TIMEOUT, |_| !state().has_expired_one_of(&sessions));
        assert!(has_expired, "no session of `{machine}` expires: its program must keep its client");
    }
}
