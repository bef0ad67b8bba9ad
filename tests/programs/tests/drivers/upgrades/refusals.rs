//! Checks that all servers start to roll back refused commands at the same log entry, and end up in the same
//! state whether they replay the log or load a snapshot (M9).

use atomix::resource::Feature;
use atomix::resource::prelude::*;
use atomix_sim::{World, mark};
use serde::{Deserialize, Serialize};
use test_sizes::per_seed;
use tokio::time::sleep;

use super::fleet::{Fleet, Release, SERVERS};
use super::limiter::witness;
use super::{many_snapshots, no_snapshots};
use crate::drivers::SECOND;

const WITHOUT_ROLLBACK: Release = |registry| registry.with::<Kiosk>().as_of(Feature::Rollback.name(), 0);
const WITH_ROLLBACK: Release = Registry::with::<Kiosk>;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Kiosk {
    /// Grows until the state is large enough to have a journal.
    logins: Vec<String>,
    failures: u64,
    timers: u64,
}

#[resource(kind = "test/kiosk", handle = pub(super) DistributedKiosk)]
impl Kiosk {
    #[command(1)]
    fn log_in(&mut self, cx: &mut CommandContext<'_>, is_right: bool) -> Result<(), ()> {
        witness(cx.index(), cx.revision(), [self.logins.len() as u64, self.failures, self.timers]);
        self.logins.push("a login".repeat(20));
        cx.set_timer_after(SECOND);
        self.failures += u64::from(!is_right);
        if is_right { Ok(()) } else { Err(()) }
    }

    #[query(2)]
    fn failures(&self) -> u64 {
        self.failures
    }

    #[timer_fired]
    fn count(&mut self, _: &mut Context<'_>, _: TimerId) {
        self.timers += 1;
    }
}

/// Fails to log in once, and returns the number of failures that the kiosk has kept.
fn fail(world: &mut World) -> u64 {
    world.complete("visitor", 60 * SECOND, async |process| {
        let kiosk: DistributedKiosk = process.atomix().await?.get("/kiosk").await?;
        assert_eq!(kiosk.log_in(false).await, Err(CallError::Refused(())));
        Ok(kiosk.failures().await?)
    })
}

#[test]
fn m9_old_refusals_keep_their_changes_and_new_ones_are_rolled_back_under_faults() {
    atomix_programs::simulate(&["a command was refused"], 4, |world| {
        world.coarse_timers();
        let snapshots = if world.seed().is_multiple_of(2) { no_snapshots } else { many_snapshots };
        let fleet = Fleet::start(world, WITHOUT_ROLLBACK, snapshots);
        for (upgraded, name) in (0..).zip(SERVERS) {
            assert_eq!(fail(world), upgraded + 1);
            fleet.replace(world, name, WITH_ROLLBACK);
        }
        world.run_for(5 * SECOND);
        assert_eq!(fail(world), 3);

        world.processes(["alice", "bob"], async |process| {
            let kiosk: DistributedKiosk = process.atomix().await?.get("/kiosk").await?;
            loop {
                match kiosk.log_in(process.random(0..3) > 0).await {
                    Err(CallError::Resource(error)) => return Err(error.into()),
                    Err(_) => mark("a command was refused"),
                    Ok(()) => {}
                }
                sleep(SECOND / 5).await;
            }
        });
        world.run_with_faults(per_seed(10, 20) * SECOND);
        for name in SERVERS {
            fleet.replace(world, name, WITH_ROLLBACK);
        }
        assert_eq!(fail(world), 3);
        fleet.assert_all_run();
    });
}
