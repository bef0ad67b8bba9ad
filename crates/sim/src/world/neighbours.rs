//! Neighbors, which are the machines of a second cluster whose addresses may show up among the main cluster's
//! seeds.

use super::{Kind, World, boxed};
use crate::shared::{State, state};
use crate::{Process, Result, Source};

impl World {
    /// Adds a *neighbor*, which is a machine whose server belongs to a second cluster.
    ///
    /// Use a neighbor to test what happens when your servers encounter another cluster. If `copy_of` names a
    /// machine, the neighbor starts with a copy of that machine's disk. This method doesn't advance virtual
    /// time.
    ///
    /// A neighbor differs from other machines in these ways:
    ///
    /// - [`Process::seeds`] resolves to the addresses of all neighbors.
    /// - Its Atomix servers and clients connect only to neighbors, although they respond to any machine.
    /// - The faults that the seed chooses are never injected on it.
    /// - [`World::leader`] never returns its name.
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
    /// Panics if a machine called `name` already exists, or if `copy_of` names a machine that doesn't exist.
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

    /// Clones the machine `original`. The clone is a [neighbor](World::add_neighbour) that starts with a copy
    /// of the original's disk.
    ///
    /// Unlike other neighbors, the clone can connect to every machine. This simulates a cloned machine that
    /// is started in the same network as the original.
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
    /// Panics if a machine called `name` already exists, or if there is no machine called `original`.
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

    /// Simulates outdated DNS records. After this call, [`Process::seeds`] also resolves to the addresses of
    /// the named machines.
    ///
    /// Each call replaces the machines from the previous call. See [`World::add_neighbour`] for an example.
    ///
    /// # Panics
    /// Panics if one of the names isn't the name of a machine.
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
    /// Returns the addresses that the seed address resolves to on the given machine.
    pub(crate) fn seeds_of(&self, machine: usize) -> Vec<String> {
        let address = |machine: &usize| self.server_address(*machine);
        if self.neighbours.contains(&machine) {
            return self.neighbours.iter().map(address).collect();
        }
        self.servers.iter().chain(&self.stale_seeds).map(address).collect()
    }

    /// Returns `true` if the machine is allowed to connect to `address`.
    ///
    /// Neighbors other than clones can only connect to each other. Otherwise, a neighbor with a copied disk
    /// would contact the original cluster as soon as it started.
    pub(crate) fn may_dial(&self, machine: usize, address: &str) -> bool {
        let is_confined = self.neighbours.contains(&machine) && !self.clones.contains(&machine);
        !is_confined || self.seeds_of(machine).iter().any(|seed| seed == address)
    }
}
