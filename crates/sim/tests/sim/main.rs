//! Tests the simulator through its public API.
//!
//! All tests share one executable, because each additional executable would have to be linked separately.

mod crowd;
mod dev_cluster;
mod faults;
mod instances;
mod neighbours;
mod network;
mod outages;
mod platforms;
mod replay;
mod reports;
mod wall_clocks;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use atomix_sim::{Simulation, World};

const SECOND: Duration = Duration::from_secs(1);

/// Returns the text with which a simulation fails.
#[cfg(test)]
fn report(simulation: Simulation, scenario: impl FnOnce(&mut World) + Send) -> String {
    let panic =
        catch_unwind(AssertUnwindSafe(|| simulation.check(scenario))).expect_err("the simulation fails");
    *panic.downcast().expect("its report is a text")
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "`{part}` is missing in:\n{text}");
    }
}

/// Starts programs that increment a counter five times per second, and log its value.
fn counters(world: &mut World, names: &[&str]) {
    world.processes(names, async |process| {
        let count = process.atomix().await?.long("/count").await?;
        loop {
            let value = count.increment_and_get().await?;
            tracing::info!(value, "counts");
            tokio::time::sleep(SECOND / 5).await;
        }
    });
}
