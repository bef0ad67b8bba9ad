//! A replicated state machine of your own: accounts, transfers, and an event if an account lacks money.
//!
//! Run it with `cargo run --example state_machine`.

use atomix::resource::OrdMap;
use atomix::resource::prelude::*;
use atomix::{CallError, Cluster};
use serde::{Deserialize, Serialize};

const MAX_ACCOUNTS: usize = 100_000;
const MAX_WATCHES: usize = 1_000;

/// The state that every server holds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LedgerState {
    #[serde(with = "atomix::resource::ordered")]
    accounts: OrdMap<String, u64>,
    watchers: Watchers<()>,
}

/// Why an operation was refused. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Refusal {
    /// The account has less money than was wanted.
    #[error("the account has only {balance} cents")]
    Overdrawn {
        /// The money in the account, in cents.
        balance: u64,
    },
    /// The sum does not fit into an account.
    #[error("the sum is too large for an account")]
    TooMuch,
    /// The ledger has as many accounts as it can hold.
    #[error("there are too many accounts")]
    Full,
}

/// A transfer was refused because the account has too little money.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overdraft {
    /// The account.
    pub account: String,
    /// The money in the account, in cents.
    pub balance: u64,
    /// The money that was wanted, in cents.
    pub wanted: u64,
}

/// Accounts, shared by all clients that open the same path.
#[resource(kind = "example/ledger", handle = Ledger, event = Overdraft)]
impl LedgerState {
    /// Puts money into an account, and creates the account if there is none. Returns the balance.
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

    /// Moves money between accounts. Returns what is left in the first.
    #[command(2)]
    fn transfer(
        &mut self,
        cx: &mut CommandContext<'_>,
        from: String,
        to: String,
        cents: u64,
    ) -> Result<u64, Refusal> {
        let balance = self.accounts.get(&from).copied().unwrap_or(0);
        let Some(left) = balance.checked_sub(cents) else {
            self.watchers.tell(cx, [()], &Overdraft { account: from, balance, wanted: cents });
            return Err(Refusal::Overdrawn { balance });
        };
        if from == to {
            return Ok(balance);
        }
        self.deposit(to, cents)?;
        self.accounts.insert(from, left);
        Ok(left)
    }

    /// Publishes overdrafts to this client from now on.
    #[command(3)]
    fn watch(&mut self, cx: &mut CommandContext<'_>) {
        if self.watchers.len() < MAX_WATCHES {
            self.watchers.add(cx.caller(), ());
        }
    }

    /// Returns the money in an account, if there is one.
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
    // Three servers in this process. Each needs the code of the state machine.
    let mut cluster = Cluster::dev(3).registry(|kinds| kinds.with::<LedgerState>()).await?;
    let bank: Ledger = cluster.client().await?.get("/ledger").await?;
    let mut overdrafts = bank.events();
    bank.watch().await?;
    println!("ada has {} cents", bank.deposit("ada".into(), 500).await?);

    let till: Ledger = cluster.client().await?.get("/ledger").await?;
    println!("ada pays 120, and has {} left", till.transfer("ada".into(), "shop".into(), 120).await?);
    let refused = till.transfer("ada".into(), "shop".into(), 1_000).await;
    assert_eq!(refused, Err(CallError::Refused(Refusal::Overdrawn { balance: 380 })));
    println!("the bank hears of {:?}", overdrafts.next().await?);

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
