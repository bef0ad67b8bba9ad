//! A job that assigns invoice numbers while holding a lock. This crate's tests run the job in the simulator,
//! but the job itself contains no simulator code.

use std::error::Error;

use atomix::DistributedLock;
use atomix::coordination::Token;

/// The result of the job.
pub type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// The database of the invoices. It gets the fencing token of the lock with each request.
pub trait Database {
    /// Returns the number of the last invoice.
    fn last_number(&self, token: Token) -> impl Future<Output = Result<usize>>;

    /// Stores an invoice.
    fn insert(&self, token: Token, number: usize) -> impl Future<Output = Result>;
}

/// Issues the next invoice, and returns its number.
///
/// # Errors
/// If the lock is lost meanwhile, or the database refuses.
pub async fn issue(lock: &DistributedLock, database: &impl Database) -> Result<usize> {
    let guard = lock.lock().await?;
    let token = guard.token();
    let work = guard.run(async {
        let number = database.last_number(token).await? + 1;
        database.insert(token, number).await.map(|()| number)
    });
    work.await?
}
