//! Executes transactions.
//!
//! A transaction is first *planned*, which evaluates its conditions and finds any reason to reject it without
//! changing the store. Its steps then run, and can no longer fail.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::budget::Budget;
use super::keys::Position;
use super::op::{Done, Output, Refusal};
use super::state::Store;
use super::txn::{
    Condition, Detail, NO_LEASE, Operand, Page, Put, Read, Record, Relation, Span, Step, Txn, weight,
};

/// The maximum number of keys that one command's reads can visit, and the maximum size of their results.
/// Reads that exceed these limits are deferred, which means that the gateway performs them on its local copy.
const REPLY_KEYS: usize = 1_000;
const REPLY_BYTES: usize = 256 << 10;

/// The complete result of a transaction, including any reads that were deferred. The fields correspond to
/// those of [`Done`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finished {
    pub(crate) revision: i64,
    pub(crate) decisions: Vec<bool>,
    pub(crate) pages: Vec<(i64, Page)>,
}

/// The branches that a transaction takes, and the steps that it will run.
#[derive(Default)]
struct Plan<'a> {
    decisions: Vec<bool>,
    /// The reads, puts and deletions in execution order, with nested blocks flattened.
    steps: Vec<&'a Step>,
}

impl Store {
    /// Executes a transaction as a command. Its conditions, puts and deletions can touch at most `max` keys.
    pub(super) fn write(&mut self, txn: &Txn, quota: u64, max: usize) -> Result<Done, Refusal> {
        txn.check()?;
        let Plan { decisions, steps } = self.plan(txn, quota, &mut Budget::new(max))?;
        let mut next = Position::after(self.revision);
        let mut budget = (Budget::new(REPLY_KEYS), REPLY_BYTES);
        let mut outputs = Vec::with_capacity(steps.len());
        for step in steps {
            let mut previous = |span| self.output(&Read::of(span, Detail::Values), next, &mut budget);
            let output = match step {
                Step::Read(read) => {
                    self.output(read, read.revision.map_or(next, Position::after), &mut budget)
                }
                Step::Put(put) => {
                    let output = put.returns_previous.then(|| previous(Span::Key(put.key.clone())));
                    self.put(put, &mut next);
                    output.unwrap_or(Output::Ready(Page::default()))
                }
                Step::Delete(delete) => {
                    let output = delete.returns_previous.then(|| previous(delete.span.clone()));
                    let keys = Vec::from_iter(self.keys.present(&delete.span).map(|entry| entry.key.clone()));
                    let count = keys.len() as u64;
                    self.delete(keys, &mut next);
                    output.unwrap_or(Output::Ready(Page { count, ..Page::default() }))
                }
                Step::Nested(_) => continue,
            };
            outputs.push((self.revision, output));
        }
        Ok(Done { revision: self.revision, decisions, outputs })
    }

    /// Executes a read-only transaction that already passed `Txn::check`. Fails with `TooManyKeys` if it
    /// exceeds the budget.
    pub(crate) fn read(&self, txn: &Txn, mut budget: Budget) -> Result<Finished, Refusal> {
        let Plan { decisions, steps } = self.plan(txn, u64::MAX, &mut budget)?;
        let pages = steps.into_iter().map(|step| {
            let Step::Read(read) = step else { return Err(Refusal::Malformed) };
            let moment = Position::after(read.revision.unwrap_or(self.revision));
            Ok((self.revision, self.keys.read(read, moment, &mut budget)?))
        });
        Ok(Finished { revision: self.revision, decisions, pages: pages.collect::<Result<_, _>>()? })
    }

    /// Performs the reads that a command deferred. The command must already be applied to this copy of the
    /// store.
    ///
    /// Fails if the reads visit more keys than `max` allows, or if the history that they need was removed.
    pub(crate) fn finish(&self, done: Done, mut max: Budget) -> Result<Finished, Refusal> {
        let pages = done.outputs.into_iter().map(|(revision, output)| match output {
            Output::Ready(page) => Ok((revision, page)),
            Output::Deferred(_, moment) if moment.revision < self.kept_from => Err(Refusal::Compacted),
            Output::Deferred(read, moment) => Ok((revision, self.keys.read(&read, moment, &mut max)?)),
        });
        Ok(Finished {
            revision: done.revision,
            decisions: done.decisions,
            pages: pages.collect::<Result<_, _>>()?,
        })
    }

    fn plan<'a>(&self, txn: &'a Txn, quota: u64, budget: &mut Budget) -> Result<Plan<'a>, Refusal> {
        self.check_open()?;
        let max = budget.left();
        let mut plan = Plan::default();
        self.choose(txn, 0, &mut plan, budget)?;
        let mut attached = BTreeMap::new();
        for step in &plan.steps {
            match step {
                Step::Put(put) => {
                    budget.spend(put.key.len())?;
                    self.check_quota(quota)?;
                    self.check_put(put, &mut attached, max)?;
                }
                Step::Delete(delete) => {
                    self.keys.present(&delete.span).try_for_each(|entry| budget.spend(entry.key.len()))?
                }
                Step::Read(_) | Step::Nested(_) => {}
            }
        }
        for step in &plan.steps {
            if let Step::Read(Read { revision: Some(revision), .. }) = step {
                self.check_readable(*revision)?;
            }
        }
        Ok(plan)
    }

    /// Evaluates a block's conditions and adds the chosen branch to the plan. All conditions, even nested
    /// ones, see the state from before the transaction.
    fn choose<'a>(
        &self,
        txn: &'a Txn,
        block: u32,
        plan: &mut Plan<'a>,
        budget: &mut Budget,
    ) -> Result<(), Refusal> {
        let block = &txn.blocks[block as usize];
        let mut holds = true;
        for condition in &block.conditions {
            holds = holds && self.holds(condition, budget)?;
        }
        plan.decisions.push(holds);
        for step in if holds { &block.success } else { &block.failure } {
            match step {
                Step::Nested(inner) => self.choose(txn, *inner, plan, budget)?,
                step => plan.steps.push(step),
            }
        }
        Ok(())
    }

    fn holds(&self, condition: &Condition, budget: &mut Budget) -> Result<bool, Refusal> {
        let mut entries = self.keys.present(&condition.span).peekable();
        if entries.peek().is_none() {
            return Ok(
                !matches!(condition.operand, Operand::Value(_)) && condition.holds_for(&Record::default())
            );
        }
        let compared = if let Operand::Value(value) = &condition.operand { value.len() } else { 0 };
        for entry in entries {
            budget.spend(entry.key.len() + compared.min(entry.value.len()))?;
            if !condition.holds_for(entry) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Checks that a put's lease exists and has capacity, and that the key exists if the put keeps its value
    /// or lease.
    ///
    /// `attached` tracks the weight of the keys that the transaction's earlier puts add to each lease.
    fn check_put(&self, put: &Put, attached: &mut BTreeMap<i64, usize>, max: usize) -> Result<(), Refusal> {
        if let Some(id) = put.lease.filter(|id| *id != NO_LEASE) {
            let lease = self.leases.get(&id).ok_or(Refusal::LeaseNotFound)?;
            let added = attached.entry(id).or_default();
            *added += if lease.keys.contains(&put.key) { 0 } else { weight(put.key.len()) };
            if lease.weight + *added > max {
                return Err(Refusal::LeaseFull);
            }
        }
        let keeps_a_part = put.value.is_none() || put.lease.is_none();
        if keeps_a_part && self.keys.get(&put.key).is_none() {
            return Err(Refusal::KeyNotFound);
        }
        Ok(())
    }

    /// Performs a read if it fits in what remains of the response's key and byte budgets, and defers it
    /// otherwise.
    fn output(&self, read: &Read, moment: Position, (keys, bytes): &mut (Budget, usize)) -> Output {
        if let Ok(page) = self.keys.read(read, moment, keys)
            && let Some(left) = bytes.checked_sub(page.entries.iter().map(|entry| entry.bytes()).sum())
        {
            *bytes = left;
            return Output::Ready(page);
        }
        Output::Deferred(read.clone(), moment)
    }

    fn put(&mut self, put: &Put, next: &mut Position) {
        let new = Record { key: put.key.clone(), created: next.revision, ..Record::default() };
        let old = self.keys.get(&put.key).map_or(&new, |entry| &**entry);
        let record = Record {
            key: old.key.clone(),
            value: put.value.as_ref().unwrap_or(&old.value).clone(),
            created: old.created,
            modified: next.revision,
            version: old.version.saturating_add(1),
            lease: put.lease.unwrap_or(old.lease),
        };
        self.change(record, next);
    }

    /// Deletes `keys`, all of which must exist.
    pub(super) fn delete(&mut self, keys: impl IntoIterator<Item = Bytes>, next: &mut Position) {
        for key in keys {
            self.change(Record { key, modified: next.revision, ..Record::default() }, next);
        }
    }

    fn change(&mut self, record: Record, next: &mut Position) {
        let lease = record.lease;
        let key = record.key.clone();
        let former = self.keys.record(next.step, record.into()).map_or(NO_LEASE, |previous| previous.lease);
        self.move_key(key, former, lease);
        self.revision = next.revision;
        next.step += 1;
    }
}

impl Condition {
    fn holds_for(&self, record: &Record) -> bool {
        let order = match &self.operand {
            Operand::Version(version) => record.version.cmp(version),
            Operand::Created(revision) => record.created.cmp(revision),
            Operand::Modified(revision) => record.modified.cmp(revision),
            Operand::Value(value) => record.value.cmp(value),
            Operand::Lease(lease) => record.lease.cmp(lease),
        };
        match self.relation {
            Relation::Equal => order.is_eq(),
            Relation::Greater => order.is_gt(),
            Relation::Less => order.is_lt(),
            Relation::NotEqual => order.is_ne(),
        }
    }
}
