//! Shows that the simulator catches the bug in a job that doesn't use fencing. To see the timeline, run
//! `cargo test -p example-invoices -- --nocapture`.

use atomix_sim::{Simulation, tokio::time::sleep, tracing::info};
use std::{collections::HashSet, time::Duration};

#[test]
#[should_panic = "was issued twice"]
fn a_lock_alone_is_not_enough() {
    // The everyday tests of this repository skip the search: seed 4,500 soon pauses a holder before its insert.
    Simulation::seeds(test_sizes::pick(4_500..4_501, 0..1_000)).check(|world| {
        world.cluster(3);
        let database = world.service("database", HashSet::new());
        world.processes(["alice", "bob"], async move |process| {
            let lock = process.atomix().await?.lock("/invoices").await?;
            loop {
                let guard = lock.lock().await?;
                let next = database.call(|rows| rows.len() + 1).await;
                guard.run(sleep(Duration::from_secs(1))).await?;
                info!("holds the lock, and inserts invoice {next}");
                database.call(move |rows| assert!(rows.insert(next), "{next} was issued twice")).await;
            }
        });
        world.run_with_faults(Duration::from_secs(test_sizes::per_seed(10, 30)));
    });
}
