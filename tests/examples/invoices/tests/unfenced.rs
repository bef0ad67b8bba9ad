//! The simulator catches a job without fencing. `cargo test -p example-invoices --test unfenced -- --nocapture` shows its timeline.

use std::time::Duration;

use atomix_sim::{Simulation, tokio::time::sleep, tracing::info};

#[test]
#[should_panic = "was issued twice"]
fn a_lock_alone_lets_an_invoice_be_issued_twice() {
    Simulation::seeds(0..1_000).check(|world| {
        world.cluster(3);
        let database = world.service("database", Vec::new());
        world.processes(["alice", "bob"], async move |process| {
            let lock = process.atomix().await?.lock("/invoices").await?;
            loop {
                let guard = lock.lock().await?;
                let number = database.call(|rows| rows.len() + 1).await;
                guard.run(sleep(Duration::from_secs(1))).await?;
                info!("holds the lock, and inserts invoice {number}");
                let insert = database.call(move |rows| {
                    assert!(!rows.contains(&number), "invoice {number} was issued twice");
                    rows.push(number);
                });
                insert.await;
            }
        });
        world.run_with_faults(Duration::from_secs(30));
    });
}
