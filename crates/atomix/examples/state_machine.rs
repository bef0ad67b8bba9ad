//! Implements a custom resource: a ledger with accounts, transfers, and an event for each payment.
//!
//! Run it with `cargo run --example state_machine`.

use atomix::resource::OrdMap;
use atomix::resource::prelude::*;
use atomix::{CallError, Cluster};
use serde::{Deserialize, Serialize};

const MAX_ACCOUNTS: usize = 100_000;
const MAX_WATCHES: usize = 1_000;

/// The ledger's state, which is replicated to the servers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LedgerState {
    #[serde(with = "atomix::resource::ordered")]
    accounts: OrdMap<String, u64>,
    watchers: Watchers<()>,
}

/// The reason why the ledger rejected an operation. The servers roll back a rejected operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Refusal {
    /// The account doesn't have enough money for the transfer.
    #[error("the account has only {balance} cents")]
    Overdrawn {
        /// The account's balance, in cents.
        balance: u64,
    },
    /// The new balance would overflow.
    #[error("the sum is too large for an account")]
    TooMuch,
    /// The ledger already has the maximum number of accounts.
    #[error("there are too many accounts")]
    Full,
}

/// The event that is published when money moves from one account to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payment {
    /// The account that the money came from.
    pub from: String,
    /// The account that received the money.
    pub to: String,
    /// The amount, in cents.
    pub cents: u64,
}

/// A set of accounts that is shared by all clients that open the same path.
#[resource(kind = "example/ledger", handle = Ledger, event = Payment)]
impl LedgerState {
    /// Adds money to an account, creating the account if it doesn't exist. Returns the new balance.
    #[command(1)]
    fn deposit(&mut self, account: String, cents: u64) -> Result<u64, Refusal> {
        let held = self.accounts.get(&account).copied();
        if held.is_none() && self.accounts.len() >= MAX_ACCOUNTS {
            return Err(Refusal::Full);
        }
        let balance = held.unwrap_or(0).checked_add(cents).ok_or(Refusal::TooMuch)?;
        self.accounts.insert(account, balance);
        Ok(balance)
    }

    /// Moves money from one account to another. Returns the remaining balance of `from`.
    #[command(2)]
    fn transfer(
        &mut self,
        cx: &mut CommandContext<'_>,
        from: String,
        to: String,
        cents: u64,
    ) -> Result<u64, Refusal> {
        let balance = self.accounts.get(&from).copied().unwrap_or(0);
        let left = balance.checked_sub(cents).ok_or(Refusal::Overdrawn { balance })?;
        if from == to {
            return Ok(balance);
        }
        if let Some(account) = self.accounts.get_mut(&from) {
            *account = left;
        }
        // If the deposit fails, the servers undo the withdrawal.
        self.deposit(to.clone(), cents)?;
        self.watchers.tell(cx, [()], &Payment { from, to, cents });
        Ok(left)
    }

    /// Subscribes the calling client to payment events.
    #[command(3)]
    fn watch(&mut self, cx: &mut CommandContext<'_>) {
        if self.watchers.len() < MAX_WATCHES {
            self.watchers.add(cx.caller(), ());
        }
    }

    /// Returns an account's balance, or `None` if the account doesn't exist.
    #[query(4)]
    fn balance(&self, account: String) -> Option<u64> {
        self.accounts.get(&account).copied()
    }

    #[session_ended]
    fn forget(&mut self, _: &mut Context<'_>, session: SessionId) -> Slice {
        self.watchers.end_session(session)
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    // Start three servers in this process, and register the custom resource type on each of them.
    let mut cluster = Cluster::dev(3).registry(|kinds| kinds.with::<LedgerState>()).await?;
    let bank: Ledger = cluster.client().await?.get("/ledger").await?;
    let mut payments = bank.events();
    bank.watch().await?;
    println!("ada has {} cents", bank.deposit("ada".into(), 500).await?);

    let till: Ledger = cluster.client().await?.get("/ledger").await?;
    println!("ada pays 120, and has {} left", till.transfer("ada".into(), "shop".into(), 120).await?);
    println!("the bank hears of {:?}", payments.next().await?);
    let refused = till.transfer("ada".into(), "shop".into(), 1_000).await;
    assert_eq!(refused, Err(CallError::Refused(Refusal::Overdrawn { balance: 380 })));

    let leader = cluster.leader().await?;
    cluster.kill(leader).await?;
    assert_eq!(bank.balance("shop".into()).await?, Some(120));
    println!("the leader was killed, and the shop still has its money");
    Ok(cluster.shutdown().await?)
}

#[test]
fn runs() -> anyhow::Result<()> {
    main()
}

#[cfg(test)]
#[path = "tests/ledger.rs"]
mod tests;
