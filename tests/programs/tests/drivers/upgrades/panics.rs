//! Checks that rejected transactions and a panic leave a custom resource unchanged, even under faults. Each
//! server undoes them using its own journal (M9).

use std::cell::Cell;
use std::rc::Rc;

use atomix::resource::prelude::*;
use atomix::resource::{Transaction, TransactionError};
use atomix::{ResourceError, Resumed};
use atomix_sim::mark;
use test_sizes::per_seed;
use tokio::time::sleep;

use super::fleet::{Fleet, SERVERS};
use crate::drivers::SECOND;

/// Returns the number of receipts at which the first release panics.
fn capacity() -> usize {
    per_seed(90, 150)
}

macro_rules! release {
    ($name:ident, $revision:literal) => {
        mod $name {
            use atomix::resource::prelude::*;
            use serde::{Deserialize, Serialize};

            #[derive(Clone, Default, Serialize, Deserialize)]
            pub(super) struct Till {
                receipts: Vec<(u64, String)>,
            }

            #[resource(kind = "test/till", handle = pub(super) DistributedTill, revision = $revision)]
            impl Till {
                #[command(1)]
                fn sell(&mut self, cx: &mut CommandContext<'_>) {
                    let timer = cx.set_timer_after(crate::drivers::SECOND);
                    self.receipts.push((timer.0 ^ cx.time().0, "a receipt".repeat(20)));
                    let sum = self.receipts.iter().map(|(number, _)| number).sum();
                    let state = [self.receipts.len() as u64, sum, 0];
                    super::super::limiter::witness(cx.index(), cx.revision(), state);
                    assert!(
                        cx.revision() >= 2 || self.receipts.len() < super::capacity(),
                        "the till is full"
                    );
                }

                #[command(2, repeatable)]
                fn refuse(&mut self) -> Result<(), ()> {
                    Err(())
                }

                #[query(3)]
                fn receipts(&self) -> usize {
                    self.receipts.len()
                }
            }
        }
    };
}

release!(first, 1);
release!(mended, 2);

#[test]
fn m9_refused_transactions_and_a_panic_change_nothing_under_faults() {
    atomix_programs::simulate(&["a transaction was undone"], 4, |world| {
        world.tolerate_panics("the till is full");
        world.coarse_timers();
        let fleet = Fleet::start(world, |registry| registry.with::<first::Till>(), |replica| replica);
        let has_stopped = Rc::new(Cell::new(false));
        let seen = has_stopped.clone();
        world.processes(["alice", "bob"], async move |process| {
            let till: first::DistributedTill = process.atomix().await?.get("/till").await?;
            while !seen.get() {
                if process.random(0..20) == 0 {
                    let txn = Transaction::new();
                    till.within(&txn).sell();
                    till.within(&txn).refuse();
                    if let TransactionError::Refused(..) = txn.commit().await.expect_err("it is refused") {
                        mark("a transaction was undone");
                    }
                }
                match till.sell().await {
                    Err(ResourceError::Stopped(reason)) => {
                        assert!(reason.ends_with("the till is full"), "{reason}");
                        seen.set(true);
                    }
                    sold => sold?,
                }
                sleep(SECOND / 10).await;
            }
            Ok(())
        });
        world.run_with_faults(per_seed(10, 15) * SECOND);
        world.run_until(120 * SECOND, || has_stopped.get());
        world.run_for(per_seed(5, 15) * SECOND);
        for name in SERVERS {
            fleet.replace(world, name, |registry| registry.with::<mended::Till>());
        }
        world.complete("operator", 60 * SECOND, async |process| {
            let atomix = process.atomix().await?;
            assert_eq!(atomix.resume("/till").await?, Resumed::Resumed);
            let till: mended::DistributedTill = atomix.get("/till").await?;
            assert_eq!(till.receipts().await?, capacity() - 1);
            Ok(till.sell().await?)
        });
        world.run_for(SECOND);
        fleet.assert_all_run();
    });
}
