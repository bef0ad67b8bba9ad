//! Workloads for journals (L40, L41).
//!
//! Every client runs two instances of one named reader, which add the events to totals without reading those,
//! so that only the advance can prevent double counting. Followers meanwhile read two small journals that
//! keep dropping items, and must never skip an item whose append has returned.

use std::collections::BTreeMap;
use std::ops::Bound::Excluded;
use std::time::Duration;

use atomix_messaging::journal::op::{Adopt, ExportedItem, History, Import};
use atomix_messaging::journal::{Item, Journal, Position, Reader, Start, WhenFull};
use atomix_messaging::{DistributedJournal, JournalError, Retention};
use atomix_resource::{Bytes, Handle, Sharing, Transaction};
use atomix_variables::DistributedLong;

use super::{Pass, Stop, User};
use crate::sim::checks::{Check, Invariant};
use crate::sim::run::settings::{DRIFT, MILLISECOND, SECOND, Time};

/// Keeps every event, and fits in one page.
const EVENTS: Subject = Subject {
    path: "/sim/current/events",
    max_age: 100_000 * SECOND,
    max_bytes: 60_000,
    when_full: WhenFull::Reject,
};
/// Loses items only because of their age.
const EXPIRING: Subject =
    Subject { path: "/sim/current/expiring", max_age: 1_500 * MILLISECOND, max_bytes: 600, ..EVENTS };
/// Also drops items when it is full, and is trimmed and deleted.
const DROPPING: Subject =
    Subject { path: "/sim/current/dropping", when_full: WhenFull::DropOldest, ..EXPIRING };
/// Number of uses before a client opens a journal again.
const ROUNDS: usize = 12;
/// The number of instances of the named reader in each client.
pub(super) const INSTANCES: usize = 2;

#[derive(Clone, Copy, PartialEq)]
struct Subject {
    path: &'static str,
    max_age: Time,
    max_bytes: u64,
    when_full: WhenFull,
}

impl Subject {
    fn retention(self) -> Retention {
        Retention::new(Duration::from_micros(self.max_age), self.max_bytes, self.when_full)
    }
}

/// What all clients know about the journals.
#[derive(Default)]
pub(crate) struct Appends {
    /// The value and the start of each append that has returned since the last restore, by path and position.
    known: BTreeMap<&'static str, BTreeMap<Position, (i64, Time)>>,
    /// Whether an instance of the named reader has lost a page to another one.
    has_overlapped: bool,
    /// The number of audits of nonzero totals since then. Before that, an audit proves little.
    pub(crate) audits_after_overlap: u64,
}

impl Appends {
    /// Old copies of the disks lose items, and make the cluster use their positions again.
    pub(super) fn restored(&mut self) {
        self.known.clear();
    }

    fn of(&mut self, subject: Subject) -> &mut BTreeMap<Position, (i64, Time)> {
        self.known.entry(subject.path).or_default()
    }

    /// Checks that `item` is the one that follows the position `after`.
    fn check_next(&mut self, subject: Subject, after: Position, item: &Item<i64>) -> Check {
        let (path, position, known) = (subject.path, item.position, self.of(subject));
        check!(Invariant::ResourceGuarantees, after < position, "{path} returned {position} after {after}")?;
        let skipped = known.range((Excluded(after), Excluded(position))).next();
        check!(
            Invariant::ResourceGuarantees,
            skipped.is_none(),
            "{path} returned {position} after {after}, and skipped {skipped:?}"
        )?;
        check!(
            Invariant::ResourceGuarantees,
            known.get(&position).is_none_or(|(value, _)| *value == item.value),
            "{path} returned another value at {position} than was appended"
        )
    }
}

/// The totals of the named reader.
struct Totals {
    count: DistributedLong,
    sum: DistributedLong,
}

impl Totals {
    fn add(&self, txn: &Transaction, items: &[Item<i64>]) {
        self.count.within(txn).add(items.len() as i64);
        self.sum.within(txn).add(items.iter().map(|item| item.value).sum());
    }
}

impl User {
    async fn open_journal(&self, subject: Subject) -> Result<DistributedJournal<i64>, Stop> {
        Ok(DistributedJournal::open(&self.session, subject.path, subject.retention()).await?)
    }

    fn restores(&self) -> u64 {
        self.results.lock().restores
    }

    /// Runs a check, unless the disks were restored since the workload read `restores`.
    fn check_appends(&self, restores: u64, check: impl FnOnce(&mut Appends, Time) -> Check) -> Pass {
        let results = &mut *self.results.lock();
        if results.restores == restores {
            Ok(check(&mut results.appends, results.now)?)
        } else {
            Err(Stop::Failed)
        }
    }

    /// Appends to all journals, either directly or several items in a transaction.
    pub(super) async fn append_items(&mut self) -> Pass {
        let subject = self.random.pick(&[EVENTS, EXPIRING, DROPPING]).unwrap_or(EVENTS);
        let journal = self.open_journal(subject).await?;
        for _ in 0..ROUNDS {
            self.check_retention(subject, &journal).await?;
            let (restores, start, highest) = {
                let results = &mut *self.results.lock();
                (results.restores, results.now, results.appends.of(subject).keys().next_back().copied())
            };
            let values =
                Vec::from_iter((0..self.random.range(1, 3)).map(|_| self.random.below(1 << 30) as i64));
            let mut positions = Vec::new();
            if let [value] = values[..] {
                positions.push(self.patiently(journal.append(&value)).await.ok_or(Stop::Failed)??);
            } else {
                let txn = Transaction::new();
                let deferred = Vec::from_iter(values.iter().map(|value| journal.within(&txn).append(value)));
                txn.commit().await?;
                positions = deferred.iter().map(|position| position.get()).collect::<Result<_, _>>()?;
            }
            self.check_appends(restores, |appends, _| {
                positions.iter().zip(values).try_for_each(|(position, value)| {
                    let is_new = appends.of(subject).insert(*position, (value, start)).is_none();
                    check!(
                        Invariant::ResourceGuarantees,
                        is_new && highest < Some(*position),
                        "{} gave the position {position} after {highest:?}, or twice",
                        subject.path
                    )
                })
            })?;
            self.think().await?;
        }
        if subject == DROPPING { self.manage_journal(&journal).await } else { Ok(()) }
    }

    /// Checks that a journal keeps to its size, and that it hasn't dropped an item too early.
    async fn check_retention(&self, subject: Subject, journal: &DistributedJournal<i64>) -> Pass {
        let restores = self.restores();
        let status = journal.status().await?;
        let Subject { path, max_age, max_bytes, .. } = subject;
        check!(
            Invariant::ResourceGuarantees,
            status.bytes <= max_bytes,
            "{path} has {} bytes",
            status.bytes
        )?;
        self.check_appends(restores, |appends, now| {
            let last_dropped = appends.of(subject).range(..=status.oldest).next_back();
            let age = last_dropped.map_or(max_age, |(_, (_, start))| now - start);
            // One microsecond allows for the rounding of simulated clocks.
            let counted = age as f64 * (1.0 + DRIFT) + (MILLISECOND + 1) as f64;
            check!(
                Invariant::ResourceGuarantees,
                subject == DROPPING || counted >= max_age as f64,
                "{path} dropped an item after {age} µs"
            )
        })
    }

    /// Uses the remaining operations.
    async fn manage_journal(&mut self, journal: &DistributedJournal<i64>) -> Pass {
        journal.trim(journal.read(Start::Last(3), 1).await?.after).await?;
        journal.set_retention(DROPPING.retention()).await?;
        let reader = journal.reader("temporary", Start::Now).await?;
        reader.rewind(Start::Beginning).await?;
        reader.remove().await?;
        self.import_from_the_future(journal.status().await?.newest).await?;
        self.delete(DROPPING.path).await
    }

    /// A journal must reject imported positions that the cluster hasn't reached.
    async fn import_from_the_future(&self, after: Position) -> Pass {
        let handle = Handle::<Journal>::open(&self.session, DROPPING.path, &None, Sharing::Shared).await?;
        let position = Position::from(u64::MAX);
        let history = History { oldest: position, dropped_age_ms: None, readers: Vec::new() };
        let items = vec![ExportedItem { position, age_ms: 0, value: Bytes::new() }];
        let results =
            [handle.command(&Adopt { history }).await?.1, handle.command(&Import { after, items }).await?.1];
        Ok(check!(
            Invariant::ResourceGuarantees,
            results.iter().all(Result::is_err),
            "a journal imported a position from the future"
        )?)
    }

    /// Follows a journal, sometimes too slowly. `last` is where the previous pass stopped, with the number of
    /// restores at that time.
    pub(super) async fn follow_journal(&mut self, last: &mut [Option<(u64, Position)>; 2]) -> Pass {
        let which = self.random.below(2) as usize;
        let (subject, last) = ([EXPIRING, DROPPING][which], &mut last[which]);
        let restores = self.restores();
        let start = last.take().filter(|(at, _)| *at == restores).map(|(_, position)| position);
        let fresh = self.random.pick(&[Start::Beginning, Start::Now]).unwrap_or(Start::Now);
        let journal = self.open_journal(subject).await?;
        let mut follower = journal.follow(start.map_or(fresh, Start::After)).await?;
        let mut after = start.unwrap_or(follower.position());
        for _ in 0..ROUNDS {
            *last = Some((restores, after));
            let Some(item) = self.briefly(follower.next()).await else { continue };
            let item = item?;
            self.check_appends(restores, |appends, _| appends.check_next(subject, after, &item))?;
            after = item.position;
            if self.random.chance(0.2) {
                self.think().await?;
            }
        }
        Ok(())
    }

    /// Runs one instance of the named reader, and audits its totals.
    pub(super) async fn count_events(&mut self) -> Pass {
        let journal = self.open_journal(EVENTS).await?;
        let reader = journal.reader("counter", Start::Beginning).await?;
        let reader = reader.with_limit(self.random.range(1, 8) as usize);
        let totals = Totals {
            count: DistributedLong::open(&self.session, "/sim/current/event-count").await?,
            sum: DistributedLong::open(&self.session, "/sim/current/event-sum").await?,
        };
        for _ in 0..ROUNDS {
            match self.random.below(4) {
                0 => self.audit_totals(&journal, &reader, &totals).await?,
                1 => self.count_slowly(&reader, &totals).await?,
                _ => {
                    let counting = reader.process(async |txn, page| {
                        totals.add(&txn, &page.items);
                        Ok(())
                    });
                    self.briefly(counting).await.transpose()?;
                }
            }
            self.think().await?;
        }
        Ok(())
    }

    /// Pauses between reading a page and committing it, so that another instance often comes first.
    async fn count_slowly(&mut self, reader: &Reader<i64>, totals: &Totals) -> Pass {
        let page = reader.read().await?;
        self.think().await?;
        let txn = Transaction::new();
        totals.add(&txn, &page.items);
        reader.within(&txn).advance(page.after, page.end());
        if page.items.is_empty() {
            return Ok(_ = reader.advance(page.after, page.end()).await);
        }
        if let Err(error) = txn.commit().await {
            let has_moved = matches!(JournalError::of_transaction(&error), Some(JournalError::Moved { .. }));
            self.results.lock().appends.has_overlapped |= has_moved;
        }
        Ok(())
    }

    /// Checks that the totals contain each event up to the reader's position exactly once.
    async fn audit_totals(
        &mut self,
        journal: &DistributedJournal<i64>,
        reader: &Reader<i64>,
        totals: &Totals,
    ) -> Pass {
        let restores = self.restores();
        let position = reader.status().await?.position;
        let (count, sum) = (totals.count.get(), totals.sum.get());
        let found = (count.await?, sum.await?);
        if reader.status().await?.position != position {
            return Ok(());
        }
        let page = journal.read(Start::Beginning, usize::MAX).await?;
        self.check_appends(restores, |appends, _| {
            let mut after = Position::from(0);
            let mut expected = (0, 0);
            for item in page.items.iter().take_while(|item| item.position <= position) {
                appends.check_next(EVENTS, std::mem::replace(&mut after, item.position), item)?;
                expected = (expected.0 + 1, expected.1 + item.value);
            }
            appends.audits_after_overlap += u64::from(appends.has_overlapped && expected.0 > 0);
            check!(
                Invariant::ResourceGuarantees,
                found == expected,
                "the events through {position} have the count and sum {expected:?}, but the totals are {found:?}"
            )
        })
    }
}
