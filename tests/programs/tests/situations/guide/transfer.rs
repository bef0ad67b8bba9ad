use atomix::{DistributedMap, Transaction, TransactionError};

/// Returns whether `from` had the amount.
pub(crate) async fn transfer(
    bank: &DistributedMap<u32, u64>,
    (from, to): (u32, u32),
    amount: u64,
) -> Result<bool, TransactionError> {
    Transaction::run(async |txn| {
        let bank = bank.within(&txn);
        let Some(rest) = bank.get(&from).await?.unwrap_or(0).checked_sub(amount) else { return Ok(false) };
        bank.put(&from, &rest);
        let held = bank.get(&to).await?.unwrap_or(0);
        bank.put(&to, &(held + amount));
        Ok(true)
    })
    .await
}
