//! The instances of a simulated application, which are started and stopped as if by an orchestrator.

use std::future::pending;

use super::{Kind, World, boxed};
use crate::disk::SimDisk;
use crate::shared::{SECOND, State, Time, state};
use crate::{Process, Result, Source};

/// How long an instance has to stop before the simulator kills it.
const GRACE_PERIOD: Time = 30 * SECOND;
/// After an instance loses its data, random faults don't destroy any more data for this long. The gap is
/// needed because a response from the lost instance may still be in flight.
const LOSS_GAP: Time = 2 * SECOND;

/// What happens after a process that was asked to stop has exited.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AfterStop {
    /// The program restarts at the given time.
    Restart(Time),
    /// The machine is removed permanently.
    Removal,
}

impl World {
    /// Starts `count` instances of an application, each of which embeds a server.
    ///
    /// The instances run `program` on machines called `instance-1`, `instance-2` and so on. Your program
    /// should [start](atomix::ReplicaBuilder::start) its replica with [`Process::seeds`], and should shut
    /// down and return once [`Process::stopping`] completes. See [`World::processes`] for what happens when a
    /// program returns, fails or crashes.
    ///
    /// Once the world has instances, [`World::run_with_faults`] also adds, restarts, replaces and destroys
    /// them.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # atomix_sim::Simulation::seeds(0..1).check(|world| {
    /// world.instances(3, async |process| {
    ///     let replica = process.replica().start(process.seeds()).await?;
    ///     process.stopping().await;
    ///     Ok(replica.shutdown().await?)
    /// });
    /// let leader = world.leader();
    /// world.add_instance();
    /// world.run_for(Duration::from_secs(3));
    /// world.stop_instance(&leader);
    /// world.run_for(Duration::from_secs(1));
    /// assert_ne!(world.leader(), leader);
    /// # });
    /// ```
    ///
    /// # Panics
    /// Panics if the world already has a cluster, or if `count` is zero.
    #[track_caller]
    pub fn instances(&mut self, count: usize, program: impl AsyncFn(Process) -> Result + 'static) {
        let program = boxed(program);
        self.add_servers((1..=count).map(|number| format!("instance-{number}")), Kind::Program, &program);
        self.service = Some((program, count));
    }

    /// Returns the names of the current instances, oldest first.
    ///
    /// Instances that were removed or were asked to stop permanently aren't included.
    #[must_use]
    pub fn instance_names(&self) -> Vec<String> {
        let state = state();
        let staying = state.servers.iter().filter(|machine| state.is_staying_server(**machine));
        staying.map(|machine| state.machines[*machine].name.clone()).collect()
    }

    /// Starts an additional instance with a new address and an empty disk, and returns its name.
    ///
    /// This method doesn't advance virtual time.
    ///
    /// # Panics
    /// Panics if you haven't called [`World::instances`] yet.
    #[track_caller]
    pub fn add_instance(&mut self) -> String {
        let (program, count) =
            self.service.as_mut().expect("the world has no service: call `instances` first");
        *count += 1;
        let (program, name) = (program.clone(), format!("instance-{count}"));
        let machine = self.add(&name, Kind::Program, Some(program));
        let mut state = state();
        state.servers.push(machine);
        state.say(Some(machine), Source::World, "is added".into());
        name
    }

    /// Asks an instance to stop permanently, as an orchestrator does with `SIGTERM`.
    ///
    /// If the instance is still running after 30 seconds, the simulator kills it. The instance's disk is
    /// removed along with it. This method doesn't advance virtual time.
    ///
    /// # Panics
    /// Panics if there is no instance with this name.
    #[track_caller]
    pub fn stop_instance(&mut self, name: &str) {
        let machine = self.instance(name);
        self.ask_to_stop(machine, AfterStop::Removal);
    }

    /// Destroys an instance and its disk permanently, without giving it a chance to shut down.
    ///
    /// This method doesn't advance virtual time.
    ///
    /// # Panics
    /// Panics if there is no instance with this name.
    #[track_caller]
    pub fn kill_instance(&mut self, name: &str) {
        let machine = self.instance(name);
        {
            let mut state = state();
            state.journal.has_faults = true;
            state.machines[machine].after_stop = Some(AfterStop::Removal);
            state.end_process(machine, true);
        }
        self.drop_process(machine);
        self.follow_stop(machine);
    }

    #[track_caller]
    fn instance(&self, name: &str) -> usize {
        let machine = self.machine(name);
        let is_instance = self.service.is_some() && state().servers.contains(&machine);
        assert!(
            is_instance,
            "`{name}` is not an instance; choose one of {}",
            self.instance_names().join(", ")
        );
        machine
    }

    pub(crate) fn ask_to_stop(&mut self, machine: usize, after: AfterStop) {
        let mut locked = state();
        if !locked.is_staying_server(machine) {
            return;
        }
        locked.journal.has_faults = true;
        locked.say(Some(machine), Source::World, "is asked to stop".into());
        locked.machines[machine].after_stop = Some(after);
        if self.slots[machine].running.is_none() {
            // The process is already down, so don't start a grace period. When the period expired, it would
            // kill the next process to run on this machine.
            drop(locked);
            return self.follow_stop(machine);
        }
        let (pid, now, signal) = (locked.pid(machine), locked.now, locked.machines[machine].stop.clone());
        locked.at(now + GRACE_PERIOD, move |world| {
            if state().is_alive(pid) {
                state().say(Some(machine), Source::World, "is killed because it didn't stop in time".into());
                state().end_process(machine, false);
                world.drop_process(machine);
                world.follow_stop(machine);
            }
        });
        drop(locked);
        signal.send_replace(true);
        self.run_process(machine);
    }

    /// Restarts or removes a machine after its process has exited, if the process was asked to stop.
    pub(super) fn follow_stop(&mut self, machine: usize) {
        let mut state = state();
        match state.machines[machine].after_stop.take() {
            None => {}
            Some(AfterStop::Restart(time)) => {
                let time = time.max(state.now);
                state.plan_restart(machine, time);
            }
            Some(AfterStop::Removal) => {
                state.say(Some(machine), Source::World, "is permanently removed".into());
                state.servers.retain(|server| *server != machine);
                state.machines[machine].restart = None;
                state.lose_disk(machine);
                drop(state);
                self.slots[machine].program = None;
            }
        }
    }
}

impl State {
    /// Returns `true` if the machine runs a server and hasn't been asked to stop permanently.
    pub(crate) fn is_staying_server(&self, machine: usize) -> bool {
        self.servers.contains(&machine) && self.machines[machine].after_stop != Some(AfterStop::Removal)
    }

    /// Replaces a machine's disk with an empty one. The machine's process must already have exited.
    pub(crate) fn lose_disk(&mut self, machine: usize) {
        let lost = &mut self.machines[machine];
        lost.disk = SimDisk::default();
        lost.server = None;
        lost.voters.clear();
        self.last_loss = self.now;
    }

    /// Returns how many of the named machines are considered voters by at least one instance.
    pub(crate) fn voters_among(&self, names: &[String]) -> usize {
        let ids =
            self.machines.iter().filter(|machine| names.contains(&machine.name)).filter_map(|it| it.server);
        ids.filter(|id| self.machines.iter().any(|machine| machine.voters.contains(id))).count()
    }

    /// Returns `true` if the cluster would survive any one instance losing its data now.
    ///
    /// Every instance that knows the voters must see at least three, all of which must still have their data.
    /// The previous loss must also be at least `LOSS_GAP` ago.
    pub(crate) fn survives_a_loss(&self) -> bool {
        let staying = || {
            self.servers
                .iter()
                .filter(|machine| self.is_staying_server(**machine))
                .map(|it| &self.machines[*it])
        };
        let has_data = |voter: &u64| staying().any(|machine| machine.server == Some(*voter));
        let mut views =
            staying().map(|machine| &machine.voters).filter(|voters| !voters.is_empty()).peekable();
        self.now >= self.last_loss + LOSS_GAP
            && views.peek().is_some()
            && views.all(|voters| voters.len() >= 3 && voters.iter().all(has_data))
    }
}

impl Process {
    /// Returns an address that resolves to all of the cluster's servers, like the DNS name of a service.
    ///
    /// [Instances](World::instances) should use this address as the seed from which they start their servers.
    #[must_use]
    pub fn seeds(&self) -> String {
        crate::network::SEEDS.into()
    }

    /// Waits until this process is asked to stop. This is the simulated equivalent of waiting for `SIGTERM`.
    pub async fn stopping(&self) {
        let mut signal = state().machines[self.pid.machine].stop.subscribe();
        if signal.wait_for(|is_asked| *is_asked).await.is_err() {
            pending().await
        }
    }
}
