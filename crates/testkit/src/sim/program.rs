//! Simulation of a resource that is not part of Atomix.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use atomix_resource::{Operations, Registry, Resource, ResourceHandle};

use super::coverage::{Coverage, Use};
use super::random::Random;
use super::slips::Slips;
use super::workload::{Task, User};
use super::{Options, Profile, Violation, run};

/// A kind of resource that all servers of the newest version have, and the actions of clients.
#[derive(Clone)]
pub struct Program {
    pub(super) register: fn(Registry) -> Registry,
    pub(super) start: Arc<dyn Fn(User) -> Task + Send + Sync>,
    /// Whether servers sometimes apply its commands wrongly.
    pub(super) slips: bool,
}

impl Program {
    pub(super) fn new<H: ResourceHandle + 'static>(
        act: impl AsyncFn(&H, &mut Random) + Send + Sync + 'static,
    ) -> Self {
        let act = Arc::new(act);
        let start = move |user: User| user.act(act.clone());
        Program { register: |registry| registry.with::<H::State>(), start: Arc::new(start), slips: false }
    }
}

impl fmt::Debug for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Program")
    }
}

/// Runs a resource in simulated clusters, one for each seed. Servers, disks, networks and clients fail.
///
/// Clients call `act` repeatedly and sometimes drop its future early. All replies, answers and events must fit a
/// single order of commands that agrees with real time. So this test needs no model of the resource. All servers must
/// have the same state, too.
///
/// # Panics
/// If a check fails, or if an operation was never executed.
pub fn check_resource<H>(seeds: Range<u64>, act: impl AsyncFn(&H, &mut Random) + Send + Sync + 'static)
where
    H: ResourceHandle + 'static,
{
    let coverage = try_seeds(Program::new(act), seeds).unwrap_or_else(|violation| panic!("{violation}"));
    assert_eq!(coverage.slips, Slips::default(), "servers with equal copies took them for different ones");
    let kind = H::State::KIND;
    let was_opened = coverage.uses.keys().any(|one| matches!(one, Use::Operation(used, _) if used == kind));
    assert!(was_opened, "{kind} was never used: can it be created with its default configuration?");
    for number in <H::State as Resource>::Operations::NUMBERS {
        let is_used = coverage.uses.contains_key(&Use::Operation(kind.into(), *number));
        assert!(
            is_used,
            "operation {number} of {kind} was never applied: let clients use it, or try more seeds"
        );
    }
}

/// Runs a program in simulated clusters, one for each seed.
pub(super) fn try_seeds(program: Program, seeds: Range<u64>) -> Result<Coverage, Violation> {
    let options = Options { program: Some(program), ..Options::new(Profile::Full) };
    let mut coverage = Coverage::default();
    for seed in seeds {
        let report = run(seed, &options);
        report.violation.map_or(Ok(()), Err)?;
        coverage.add(&report.coverage);
    }
    Ok(coverage)
}
