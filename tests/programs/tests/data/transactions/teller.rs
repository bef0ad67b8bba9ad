//! The transfers, audits and other operations that the test applications perform on the bank.

use std::cell::Cell;
use std::time::Duration;

use atomix::{Fencing, MapChange, MapView, TransactionError};
use atomix_sim::mark;
use tokio::time::{sleep, timeout};

use super::bank::{Attempt, Bank, COMMITS, Draft, OPENING, ORDERS, TOKEN};
use super::history::{Change, Key, Part};
use crate::data::program::Step;

/// Maximum number of round trips of an audit that reads one group of accounts after the other.
const AUDIT_STEPS: usize = 4;

/// Transfers.
impl Bank {
    /// Gives each account its opening balance.
    pub(super) async fn found(&self) -> Step {
        let body = async |draft: &Draft<'_>| {
            self.token.within(draft.txn).require_absent();
            self.commits.within(draft.txn).require_value(0);
            (0..self.books.accounts).for_each(|account| draft.put(account, OPENING));
            draft.sign();
            Ok(())
        };
        Ok(self.commit("found", body).await?)
    }

    /// Does one thing that the seed chooses.
    pub(super) async fn serve(&self, view: Option<&MapView<Key, i64>>) -> Step {
        match (self.random(20), view) {
            (0..3, Some(view)) => self.look(view).await,
            (0..6, _) => Ok(self.run("transfer.closure", async |draft| self.transfer(draft).await).await?),
            (6..9, _) => self.transfer_with_conditions().await,
            (9, _) => self.transfer_without_repeating().await,
            (10, _) => self.abandon_transfer().await,
            (11, _) => self.overflow().await,
            (12, _) => self.transfer_under_lock().await,
            (13, _) => self.order().await,
            (14, _) => self.fulfil().await,
            (15..18, _) => self.audit().await,
            _ => self.read_plainly().await,
        }
    }

    /// Chooses two accounts.
    fn pair(&self) -> [Key; 2] {
        let accounts = self.books.accounts;
        let stride = if self.books.crosses_maps { 1 } else { 2 };
        let from = self.random(accounts);
        [from, (from + stride * (1 + self.random(accounts / stride - 1))) % accounts]
    }

    /// Moves an amount, and sometimes all that the first account has. Balances may be negative.
    fn book(&self, draft: &Draft<'_>, [from, to]: [Key; 2], balances: &[i64]) {
        let takes_all = balances[0] != 0 && self.random(4) == 0;
        let amount = if takes_all { balances[0] } else { 1 + self.random(500) as i64 };
        draft.put(from, balances[0] - amount);
        draft.put(to, balances[1] + amount);
    }

    /// Reads two accounts and writes them. This signs the transaction.
    async fn transfer(&self, draft: &Draft<'_>) -> Attempt {
        let pair = self.pair();
        let balances = match self.random(2) {
            0 => draft.get(&pair).await?,
            _ => [draft.get(&pair[..1]).await?, draft.get(&pair[1..]).await?].concat(),
        };
        self.book(draft, pair, &balances);
        if self.random(4) == 0 {
            draft.get(&[pair[0], self.random(self.books.accounts)]).await?;
            mark("read.after_write");
        }
        draft.sign();
        Ok(())
    }

    /// Reads outside the transaction, and requires that the accounts are unchanged.
    async fn transfer_with_conditions(&self) -> Step {
        let pair = self.pair();
        let read = |account: Key| self.map_of(account).get_versioned(&account);
        let entries: [_; 2] = tokio::try_join!(read(pair[0]), read(pair[1]))?.into();
        let balances = entries.map(|entry| entry.map_or(0, |entry| entry.value));
        let began = self.books.tick();
        let body = async |draft: &Draft<'_>| {
            for (account, entry) in pair.into_iter().zip(entries) {
                let map = self.map_of(account).within(draft.txn);
                match entry {
                    None => map.require_absent(&account),
                    Some(entry) if self.random(2) == 0 => map.require_value(&account, &entry.value),
                    Some(entry) => map.require_version(&account, entry.version),
                };
                draft.note(Part::Is(account, entry.map_or(0, |entry| entry.value)));
            }
            self.book(draft, pair, &balances);
            draft.sign();
            Ok(())
        };
        match self.commit("transfer.builder", body).await {
            Err(TransactionError::Unmet(part)) => {
                mark("refused.condition");
                // The model has no versions.
                if part.method() != "require_version" {
                    let failed = part.number() - 1;
                    self.saw("a refusal", began, vec![Part::IsNot(pair[failed], balances[failed])]);
                }
                Ok(())
            }
            result => Ok(result?),
        }
    }

    async fn transfer_without_repeating(&self) -> Step {
        match self.commit("transfer.once", async |draft| self.transfer(draft).await).await {
            Err(TransactionError::Conflict(_)) => mark("refused.conflict"),
            result => result?,
        }
        Ok(())
    }

    /// Drops a transfer at some point, perhaps during its commit.
    async fn abandon_transfer(&self) -> Step {
        let limit = Duration::from_millis(self.random(8) as u64);
        let transfer = self.run("transfer.closure", async |draft| self.transfer(draft).await);
        Ok(timeout(limit, transfer).await.unwrap_or(Ok(()))?)
    }

    /// Commits a transaction whose last effect fails.
    async fn overflow(&self) -> Step {
        let body = async |draft: &Draft<'_>| {
            self.orders.within(draft.txn).submit(&());
            self.transfer(draft).await?;
            self.commits.within(draft.txn).add(i64::MAX);
            Ok(())
        };
        expect_refusal("add", self.run("overflow", body).await)
    }

    /// Transfers under a lock, and then with the token of the released lock.
    async fn transfer_under_lock(&self) -> Step {
        let Some(guard) = self.lock.try_lock().await? else { return Ok(()) };
        let token = guard.fencing_token();
        let number = token.token.0.cast_signed();
        let body = async |draft: &Draft<'_>| {
            if self.random(2) == 0 {
                self.token.within(draft.txn.require_held(&token)).set(&number);
            } else {
                self.token.fenced(&token).within(draft.txn).set(&number);
            }
            draft.note(Part::Raise(TOKEN, number));
            self.transfer(draft).await
        };
        match self.run("transfer.guarded", &body).await {
            Err(TransactionError::Unmet(part)) => {
                assert!(guard.valid_for().is_zero(), "{part} of a holder fails")
            }
            result => result?,
        }
        guard.unlock().await?;
        match self.run("transfer.guarded", &body).await.expect_err("a released lock counts as held") {
            TransactionError::Unmet(_) => mark("refused.guard"),
            error => return Err(error.into()),
        }
        Ok(())
    }

    async fn order(&self) -> Step {
        let body = async |draft: &Draft<'_>| {
            self.orders.within(draft.txn).submit(&());
            draft.note(Part::Add(ORDERS, 1));
            draft.sign();
            Ok(())
        };
        Ok(self.commit("order", body).await?)
    }

    /// Completes an order together with a transfer. Sometimes gives the order back before.
    async fn fulfil(&self) -> Step {
        let Some(taken) = self.orders.take_for(Duration::ZERO).await? else { return self.order().await };
        let attempt = taken.attempt().clone();
        let body = async |draft: &Draft<'_>| {
            draft.note(Part::Add(ORDERS, -1));
            self.transfer(draft).await?;
            attempt.within(draft.txn).done();
            Ok(())
        };
        if self.random(3) > 0 {
            return Ok(self.run("order.done", body).await?);
        }
        taken.give_back().await?;
        expect_refusal("done", self.run("order.done", body).await)
    }
}

/// Demands that a resource has refused the part of this method, unless a fault has come first.
fn expect_refusal(method: &str, result: Attempt) -> Step {
    match result {
        Ok(()) => panic!("not serializable: a transaction commits although its `{method}` must fail"),
        Err(TransactionError::Refused(part, _)) if part.method() == method => {
            mark(&format!("refused.{method}"))
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// Reads.
impl Bank {
    /// Reads all accounts. Some audits then write, so that their commits check all these reads.
    async fn audit(&self) -> Step {
        let accounts = Vec::from_iter(0..self.books.accounts);
        let method = ["audit.ranges", "audit.ranges", "audit.joined", "audit.in_steps"][self.random(4)];
        let is_reading = Cell::new(false);
        let body = async |draft: &Draft<'_>| {
            if is_reading.replace(true) {
                mark("run.after_read");
            }
            let mut balances = Vec::new();
            if method == "audit.ranges" {
                balances = [draft.range(0).await?, draft.range(1).await?].concat();
            } else {
                let steps = if method == "audit.joined" { 1 } else { AUDIT_STEPS };
                for group in accounts.chunks(accounts.len().div_ceil(steps)) {
                    balances.extend(draft.get(group).await?);
                    sleep(Duration::from_millis(self.random(4) as u64)).await;
                }
            }
            self.books.expect_sum(&balances);
            let commits = self.commits.within(draft.txn).get();
            let signed = self.journal.within(draft.txn).len();
            let token = self.token.within(draft.txn).get();
            draft.saw(COMMITS, commits.await?);
            draft.saw(TOKEN, token.await?.unwrap_or(0));
            draft.saw(COMMITS, signed.await?.cast_signed());
            is_reading.set(false);
            if self.random(4) == 0 { self.transfer(draft).await } else { Ok(()) }
        };
        Ok(self.run(method, body).await?)
    }

    /// Reads without a transaction.
    async fn read_plainly(&self) -> Step {
        let began = self.books.tick();
        let account = self.random(self.books.accounts);
        let read = match self.random(3) {
            0 => Part::Is(account, self.map_of(account).get(&account).await?.unwrap_or(0)),
            1 => Part::Is(COMMITS, self.commits.get().await?),
            _ => return self.count_orders().await,
        };
        self.saw("a plain read", began, vec![read]);
        mark("read.plain");
        Ok(())
    }

    pub(super) async fn count_orders(&self) -> Step {
        let began = self.books.tick();
        let orders = self.orders.inspect().await?;
        self.saw(
            "an inspection",
            began,
            vec![Part::Is(ORDERS, (orders.ready + orders.in_hand).cast_signed())],
        );
        Ok(())
    }

    /// Reads the view of the even accounts. Without a refresh, it may show an old state.
    async fn look(&self, view: &MapView<Key, i64>) -> Step {
        let mut began = 0;
        if self.random(3) == 0 {
            began = self.books.tick();
            view.refresh().await?;
        }
        let balances = self.balances(0, &view.allowing_old().entries()?);
        if !self.books.crosses_maps {
            let sum: i64 = balances.iter().map(|(_, balance)| balance).sum();
            assert_eq!(sum, OPENING * balances.len() as i64, "not serializable: a view shows {balances:?}");
            mark("view.sum");
        }
        self.saw(
            "a view",
            began,
            balances.into_iter().map(|(key, balance)| Part::Is(key, balance)).collect(),
        );
        Ok(())
    }

    /// Records the changes of the even accounts, until the watch ends.
    pub(super) async fn watch(&self) -> Step {
        let mut changes = self.maps[0].watch().await?;
        let history = &self.books.history;
        let number = history.borrow().watches.len();
        history.borrow_mut().watches.push(Vec::new());
        loop {
            let (key, value, version) = match changes.next().await? {
                MapChange::Added { key, entry } | MapChange::Updated { key, new: entry, .. } => {
                    (key, entry.value, entry.version)
                }
                MapChange::Removed { key, version, .. } => (key, 0, version),
                other => panic!("no transaction causes {other:?}"),
            };
            if !self.books.is_closed.get() {
                history.borrow_mut().watches[number].push(Change { key, value, version: version.index() });
                mark("watch.change");
            }
        }
    }
}
