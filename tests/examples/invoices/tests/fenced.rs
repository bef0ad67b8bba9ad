//! Tests the invoice job under faults, with a database that checks fencing tokens.

use std::time::Duration;

use atomix::coordination::{Fence, Token};
use atomix_sim::tokio::time::sleep;
use atomix_sim::{Service, Simulation, mark};
use example_invoices::{Database, Result, issue};

struct Table {
    fence: Fence,
    numbers: Vec<usize>,
}

impl Table {
    fn check(&mut self, token: Token) -> std::result::Result<(), String> {
        self.fence
            .check(token)
            .inspect_err(|_| mark("an old token is refused"))
            .map_err(|error| error.to_string())
    }
}

struct Fake(Service<Table>);

impl Database for Fake {
    /// Reads need the token too. Otherwise an old holder could insert between the new holder's read and its
    /// write.
    async fn last_number(&self, token: Token) -> Result<usize> {
        Ok(self.0.call(move |table| table.check(token).map(|()| table.numbers.len())).await?)
    }

    async fn insert(&self, token: Token, number: usize) -> Result {
        let insert = self.0.call(move |table| {
            table.check(token).map(|()| {
                assert!(!table.numbers.contains(&number), "invoice {number} was issued twice");
                table.numbers.push(number);
            })
        });
        Ok(insert.await?)
    }
}

/// `ATOMIX_SEEDS=0..1000 cargo test --profile campaign -p example-invoices` runs more seeds.
#[test]
fn with_fencing_no_invoice_is_issued_twice() {
    // `test_sizes` shortens the everyday tests of this repository. Your test can pass seeds and marks directly.
    // Seed 4,500 soon pauses a holder before a request.
    let seeds = test_sizes::pick(4_500..4_501, 0..100);
    let marks = test_sizes::rare(["an old token is refused"]);
    let summary = Simulation::seeds(seeds).must_reach(marks).check(|world| {
        world.cluster(3);
        let table = world.service("database", Table { fence: Fence::in_memory(), numbers: Vec::new() });
        let database = Fake(table.clone());
        world.processes(["alice", "bob"], async move |process| {
            let lock = process.atomix().await?.lock("/invoices").await?;
            loop {
                issue(&lock, &database).await?;
                sleep(Duration::from_secs(2)).await;
            }
        });
        world.run_with_faults(Duration::from_secs(test_sizes::pick(10, 30)));
        // After the faults, the job must go on.
        let issued = || table.inspect(|table| table.numbers.len());
        let before = issued();
        world.run_until(Duration::from_secs(30), || issued() > before);
    });
    println!("{summary}");
}
