//! The bank's resources, and wrappers for transactions that record everything they read and write.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use atomix::{
    Atomix, DistributedLock, DistributedLong, DistributedMap, DistributedQueue, DistributedTaskQueue,
    DistributedValue, Index, QueueSettings, Transaction, TransactionError,
};
use atomix_sim::{Process, mark, now};

use super::history::{Call, History, Key, Outcome, Part, Tick};
use crate::data::program::Step;

/// The keys of the model below this one are accounts. An account without money has no entry in its map.
pub(super) const MAX_ACCOUNTS: Key = 100;
/// Key of the number of transactions that have written.
pub(super) const COMMITS: Key = MAX_ACCOUNTS;
/// Key of the token of the last guarded transaction.
pub(super) const TOKEN: Key = MAX_ACCOUNTS + 1;
/// Key of the number of orders that are not done.
pub(super) const ORDERS: Key = MAX_ACCOUNTS + 2;
pub(super) const KEYS: usize = MAX_ACCOUNTS + 3;
/// The balance with which each account begins.
pub(super) const OPENING: i64 = 1_000;

pub(super) type Attempt<T = ()> = Result<T, TransactionError>;

/// What all programs of a run share.
#[derive(Default)]
pub(super) struct Books {
    pub(super) accounts: usize,
    /// Whether transfers go from one map to the other too.
    pub(super) crosses_maps: bool,
    pub(super) history: RefCell<History>,
    pub(super) clock: Cell<Tick>,
    /// Whether the accounts have their opening balances.
    pub(super) is_open: Cell<bool>,
    /// Whether the last audit has begun. The history takes no more results then, because it may miss their
    /// causes.
    pub(super) is_closed: Cell<bool>,
}

impl Books {
    pub(super) fn tick(&self) -> Tick {
        self.clock.update(|tick| tick + 1);
        self.clock.get()
    }

    /// Checks the sum of all accounts.
    #[track_caller]
    pub(super) fn expect_sum(&self, balances: &[i64]) {
        let sum: i64 = balances.iter().sum();
        assert_eq!(sum, OPENING * self.accounts as i64, "not serializable: a transaction reads {balances:?}");
    }
}

/// The handles of one client.
pub(super) struct Bank {
    pub(super) process: Process,
    pub(super) books: Rc<Books>,
    /// The accounts with even numbers, and those with odd ones.
    pub(super) maps: [DistributedMap<Key, i64>; 2],
    pub(super) journal: DistributedQueue<usize>,
    pub(super) commits: DistributedLong,
    pub(super) token: DistributedValue<i64>,
    pub(super) orders: DistributedTaskQueue<()>,
    pub(super) lock: DistributedLock,
}

impl Bank {
    pub(super) async fn open(process: Process, atomix: &Atomix, books: Rc<Books>) -> Step<Self> {
        let openings = Box::pin(async {
            tokio::try_join!(
                atomix.map("/even"),
                atomix.map("/odd"),
                atomix.queue("/journal"),
                atomix.long("/commits"),
                atomix.value("/token"),
                atomix.task_queue("/orders", QueueSettings::default()),
                atomix.lock("/lock"),
            )
        });
        let (even, odd, journal, commits, token, orders, lock) = openings.await?;
        Ok(Bank { process, books, maps: [even, odd], journal, commits, token, orders, lock })
    }

    pub(super) fn random(&self, below: usize) -> usize {
        self.process.random(0..below as u64) as usize
    }

    pub(super) fn map_of(&self, account: Key) -> &DistributedMap<Key, i64> {
        &self.maps[account % 2]
    }

    /// Returns the reads of all accounts of a map that has these entries.
    pub(super) fn balances(&self, map: usize, entries: &[(Key, i64)]) -> Vec<(Key, i64)> {
        let mut balances = Vec::from_iter((map..self.books.accounts).step_by(2).map(|account| (account, 0)));
        for (account, balance) in entries {
            balances[account / 2].1 = *balance;
        }
        balances
    }

    /// Records a call, and returns its number.
    fn record(&self, method: &str, began: Tick, outcome: Outcome, parts: Vec<Part>) -> usize {
        let text = format!("{method} of {} at {:?}", self.process.name(), now());
        let calls = &mut self.books.history.borrow_mut().calls;
        calls.push(Call { text, began, outcome, parts });
        calls.len() - 1
    }

    /// Records reads that must fit one state.
    pub(super) fn saw(&self, method: &str, began: Tick, parts: Vec<Part>) {
        if !self.books.is_closed.get() {
            self.record(method, began, Outcome::Read(self.books.tick()), parts);
        }
    }

    fn end(&self, number: usize, result: Result<Option<Index>, &TransactionError>) {
        let outcome = match result {
            Ok(_) if self.books.is_closed.get() => return,
            Ok(index) => Outcome::Done(self.books.tick(), index),
            Err(error) if error.is_not_done() => Outcome::NotDone,
            Err(_) => Outcome::Unknown,
        };
        self.books.history.borrow_mut().calls[number].outcome = outcome;
    }

    /// Lets `body` add parts to a builder, and commits it.
    pub(super) async fn commit(
        &self,
        method: &str,
        body: impl AsyncFnOnce(&Draft<'_>) -> Attempt,
    ) -> Attempt {
        let began = self.books.tick();
        let txn = Transaction::new();
        let draft = Draft::new(self, &txn, method, began);
        body(&draft).await?;
        let number = draft.number.get();
        drop(draft);
        let result = txn.commit().await;
        if let Some(number) = number {
            self.end(number, result.as_ref().map(|index| Some(*index)));
        }
        result.map(|_| mark(method))
    }

    /// Runs `body` as the closure of a transaction.
    pub(super) async fn run(&self, method: &str, body: impl AsyncFn(&Draft<'_>) -> Attempt) -> Attempt {
        // An attempt may get the replies of the one before it.
        let began = self.books.tick();
        let last = Cell::new(None);
        let result = Transaction::run(async |txn| {
            if let Some(earlier) = last.take() {
                let earlier: &mut Call = &mut self.books.history.borrow_mut().calls[earlier];
                earlier.outcome = Outcome::NotDone;
                mark("run.after_commit");
            }
            let draft = Draft::new(self, &txn, method, began);
            body(&draft).await?;
            last.set(draft.number.get());
            Ok(())
        });
        let result = result.await;
        if let Some(number) = last.get() {
            self.end(number, result.as_ref().map(|()| None));
        }
        result.map(|()| mark(method))
    }
}

/// One attempt at a transaction. Dropping it records its reads, so that those of dropped attempts count too.
pub(super) struct Draft<'a> {
    bank: &'a Bank,
    pub(super) txn: &'a Transaction,
    method: &'a str,
    began: Tick,
    parts: RefCell<Vec<Part>>,
    /// The reads before the first write.
    reads: RefCell<Vec<Part>>,
    has_written: Cell<bool>,
    /// Its number in the history, once it has all its parts.
    number: Cell<Option<usize>>,
}

impl<'a> Draft<'a> {
    fn new(bank: &'a Bank, txn: &'a Transaction, method: &'a str, began: Tick) -> Self {
        let (parts, reads, has_written, number) = Default::default();
        Draft { bank, txn, method, began, parts, reads, has_written, number }
    }

    /// Records a condition or an effect.
    pub(super) fn note(&self, part: Part) {
        self.has_written.set(self.has_written.get() || !matches!(part, Part::Is(..)));
        self.parts.borrow_mut().push(part);
    }

    /// Records the result of a read, and returns it.
    pub(super) fn saw(&self, key: Key, value: i64) -> i64 {
        self.note(Part::Is(key, value));
        if !self.has_written.get() {
            self.reads.borrow_mut().push(Part::Is(key, value));
        }
        value
    }

    /// Reads accounts in one round trip.
    pub(super) async fn get(&self, accounts: &[Key]) -> Attempt<Vec<i64>> {
        let read = |account: &Key| (*account, self.bank.map_of(*account).within(self.txn).get(account));
        let mut balances = Vec::new();
        for (account, read) in Vec::from_iter(accounts.iter().map(read)) {
            balances.push(self.saw(account, read.await?.unwrap_or(0)));
        }
        Ok(balances)
    }

    /// Reads all accounts of a map.
    pub(super) async fn range(&self, map: usize) -> Attempt<Vec<i64>> {
        let entries = self.bank.maps[map].within(self.txn).range(..MAX_ACCOUNTS).await?;
        let balances = self.bank.balances(map, &entries).into_iter();
        Ok(balances.map(|(account, balance)| self.saw(account, balance)).collect())
    }

    pub(super) fn put(&self, account: Key, balance: i64) {
        let map = self.bank.map_of(account).within(self.txn);
        if balance == 0 {
            map.remove(&account);
            mark("account.closed");
        } else {
            map.put(&account, &balance);
        }
        self.note(Part::Set(account, balance));
    }

    /// Appends the transaction to the journal. The history gets no later part.
    pub(super) fn sign(&self) {
        self.note(Part::Add(COMMITS, 1));
        let number = self.bank.record(self.method, self.began, Outcome::Unknown, self.parts.take());
        self.number.set(Some(number));
        self.bank.journal.within(self.txn).push(&number);
        self.bank.commits.within(self.txn).add(1);
    }
}

impl Drop for Draft<'_> {
    fn drop(&mut self) {
        let reads = self.reads.take();
        if !reads.is_empty() {
            self.bank.saw(self.method, self.began, reads);
        }
    }
}
