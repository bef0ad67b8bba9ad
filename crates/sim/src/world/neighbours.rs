//! A second cluster, whose addresses may turn up among the seeds of the service.

use super::{Kind, World, boxed};
use crate::shared::{State, state};
use crate::{Process, Result, Source};

impl World {
    /// Starts a server of a second cluster on a new machine. With `copy_of`, its disk is a snapshot of that machine's
    /// disk. No time passes.
    ///
    /// For a neighbour, [`Process::seeds`] names all neighbours. Its Atomix servers and clients dial only
    /// neighbours, but answer every machine. Drawn faults spare it, and [`World::leader`] never names it.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # atomix_sim::Simulation::seeds(0..1).check(|world| {
    /// async fn serve(process: atomix_sim::Process) -> atomix_sim::Result {
    ///     let replica = process.replica().voters(1).start(process.seeds()).await?;
    ///     Err(replica.failed().await.into())
    /// }
    /// world.instances(1, serve);
    /// let leader = world.leader();
    /// world.add_neighbour("staging", Some(leader.as_str()), serve);
    /// world.set_stale_seeds(["staging"]);
    /// world.run_for(Duration::from_secs(3));
    /// # });
    /// ```
    ///
    /// # Panics
    /// If a machine has this name already, or none has the name in `copy_of`.
    #[track_caller]
    pub fn add_neighbour(
        &mut self,
        name: &str,
        copy_of: Option<&str>,
        program: impl AsyncFn(Process) -> Result + 'static,
    ) {
        let original = copy_of.map(|name| self.machine(name));
        let machine = self.add(name, Kind::Visitor, Some(boxed(program)));
        let mut state = state();
        state.neighbours.push(machine);
        if let Some(original) = original {
            let disk = state.machines[original].disk.copy();
            state.machines[machine].disk = disk;
        }
    }

    /// Starts a [neighbour](World::add_neighbour) on a snapshot of a machine's disk. Unlike other neighbours, it may
    /// dial every machine, as a clone in the network of its original does.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # atomix_sim::Simulation::seeds(0..1).check(|world| {
    /// world.cluster(1);
    /// let original = world.leader();
    /// world.add_clone("clone", &original, async |process| {
    ///     let replica = process.replica().start(process.seeds()).await?;
    ///     assert!(matches!(replica.failed().await, atomix::Error::DuplicateIdentity(_)));
    ///     Ok(())
    /// });
    /// world.run_for(Duration::from_secs(1));
    /// # });
    /// ```
    ///
    /// # Panics
    /// As [`World::add_neighbour`].
    #[track_caller]
    pub fn add_clone(
        &mut self,
        name: &str,
        original: &str,
        program: impl AsyncFn(Process) -> Result + 'static,
    ) {
        self.add_neighbour(name, Some(original), program);
        let machine = self.machine(name);
        state().clones.push(machine);
    }

    /// Lets the [seeds](Process::seeds) of the service also name these machines, as outdated DNS records do. They
    /// replace those of the last call. [`World::add_neighbour`] has an example.
    ///
    /// # Panics
    /// If no machine has one of the names.
    #[track_caller]
    pub fn set_stale_seeds(&mut self, names: impl IntoIterator<Item: AsRef<str>>) {
        let machines: Vec<usize> = names.into_iter().map(|name| self.machine(name.as_ref())).collect();
        let mut state = state();
        for machine in &machines {
            state.say(Some(*machine), Source::World, "is among the seeds of the service".into());
        }
        state.stale_seeds = machines;
    }
}

impl State {
    /// Returns the addresses that the name of the seeds has on a machine.
    pub(crate) fn seeds_of(&self, machine: usize) -> Vec<String> {
        let address = |machine: &usize| self.server_address(*machine);
        if self.neighbours.contains(&machine) {
            return self.neighbours.iter().map(address).collect();
        }
        self.servers.iter().chain(&self.stale_seeds).map(address).collect()
    }

    /// Returns whether a machine may dial an address. A copy would otherwise meet its original at its first start.
    pub(crate) fn may_dial(&self, machine: usize, address: &str) -> bool {
        let is_confined = self.neighbours.contains(&machine) && !self.clones.contains(&machine);
        !is_confined || self.seeds_of(machine).iter().any(|seed| seed == address)
    }
}
