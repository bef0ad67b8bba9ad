//! Tests the invoice job's logic without any faults.

use std::cell::RefCell;

use atomix::coordination::Token;
use atomix_sim::tokio;
use example_invoices::{Database, Result, issue};

#[derive(Default)]
struct Fake(RefCell<Vec<usize>>);

impl Database for Fake {
    async fn last_number(&self, _: Token) -> Result<usize> {
        Ok(self.0.borrow().len())
    }

    async fn insert(&self, _: Token, number: usize) -> Result {
        self.0.borrow_mut().push(number);
        Ok(())
    }
}

#[tokio::test]
async fn invoices_are_numbered_from_one() -> Result {
    let atomix = atomix_sim::atomix().await;
    let lock = atomix.lock("/invoices").await?;
    let database = Fake::default();
    assert_eq!((issue(&lock, &database).await?, issue(&lock, &database).await?), (1, 2));
    assert_eq!(database.0.take(), [1, 2]);
    Ok(())
}
