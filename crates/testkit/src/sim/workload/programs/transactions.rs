//! A workload for transactions. Clients transfer amounts between accounts, and the balances must always add
//! up to zero.

use atomix_collections::{DistributedMap, DistributedQueue};
use atomix_resource::{Handle, Sharing, Transaction, TransactionError};
use atomix_variables::DistributedLong;

use super::{Pass, User};
use crate::sim::checks::Invariant;

/// Number of transactions before a client opens the resources again.
const ROUNDS: usize = 15;
/// Number of accounts in each map.
const ACCOUNTS: u64 = 3;

struct Bank {
    /// The second map is of the first release.
    maps: [DistributedMap<u64, i64>; 2],
    transfers: DistributedLong,
    receipts: DistributedQueue<i64>,
}

impl Bank {
    /// Adds an amount to an account in the first map, and takes it from one in the second.
    async fn transfer(&self, txn: &Transaction, keys: [u64; 2], amount: i64) -> Result<(), TransactionError> {
        for ((map, key), amount) in self.maps.iter().zip(keys).zip([amount, -amount]) {
            let map = map.within(txn);
            let balance = map.get(&key).await?.unwrap_or(0);
            map.put(&key, &(balance + amount));
        }
        self.transfers.within(txn).add(1);
        let receipts = self.receipts.within(txn);
        receipts.pop();
        receipts.push(&amount);
        Ok(())
    }

    /// Reads one map after the other.
    async fn sum(&self, txn: &Transaction) -> Result<i64, TransactionError> {
        let mut sum = 0;
        for map in &self.maps {
            sum += map.within(txn).entries().await?.iter().map(|(_, balance)| balance).sum::<i64>();
        }
        Ok(sum)
    }
}

impl User {
    /// Transfers, audits, and commits transactions that the servers must refuse.
    pub(super) async fn transact(&mut self) -> Pass {
        let legacy =
            Handle::open(&self.session, "/sim/current/legacy-accounts", &(), Sharing::Shared).await?;
        let bank = Bank {
            maps: [
                DistributedMap::open(&self.session, "/sim/current/accounts").await?,
                DistributedMap::from_legacy(legacy),
            ],
            transfers: DistributedLong::open(&self.session, "/sim/current/transfers").await?,
            receipts: DistributedQueue::open(&self.session, "/sim/current/receipts").await?,
        };
        for _ in 0..ROUNDS {
            self.think().await?;
            match self.random.below(4) {
                0 => self.audit(&bank).await?,
                1 => self.counterfeit(&bank).await?,
                _ => self.transfer(&bank).await,
            }
        }
        Ok(())
    }

    async fn transfer(&mut self, bank: &Bank) {
        let keys = [self.random.below(ACCOUNTS), self.random.below(ACCOUNTS)];
        let amount = 1 + self.random.below(100) as i64;
        let guard = self.board.borrow().held.last().copied().filter(|_| self.random.chance(0.3));
        let transfer = Transaction::run(async |txn| {
            if let Some(guard) = &guard {
                txn.require_held(guard);
            }
            bank.transfer(&txn, keys, amount).await
        });
        // An audit finds a transfer that has taken effect in part.
        self.patiently(transfer).await;
    }

    async fn audit(&mut self, bank: &Bank) -> Pass {
        let sum = bank.sum(&Transaction::new()).await?;
        Ok(check!(
            Invariant::ResourceGuarantees,
            sum == 0,
            "a transaction reads accounts with the sum {sum}"
        )?)
    }

    /// Creates money in a transaction whose last effect overflows. An audit would find the money.
    async fn counterfeit(&mut self, bank: &Bank) -> Pass {
        let txn = Transaction::new();
        for map in &bank.maps {
            map.within(&txn).put(&ACCOUNTS, &1);
        }
        bank.receipts.within(&txn).push(&1);
        bank.transfers.within(&txn).set(i64::MAX).add(1);
        let result = txn.commit().await;
        Ok(check!(
            Invariant::ResourceGuarantees,
            result.is_err(),
            "a transaction commits despite an overflow"
        )?)
    }
}
