//! A pass over all of the resources in an import.
//!
//! The first pass only compares the input with the cluster. The second pass writes, and repeats each
//! comparison because other clients may have changed the data in the meantime.

use std::sync::Arc;

use atomix::collections::tables::{Maps, MultiMaps, Sets, Table};
use atomix::queue::op::KeptRecord;
use atomix::resource::{self, Handle, Sharing};
use atomix::{Atomix, Session};
use futures_util::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use tokio::sync::Semaphore;

use super::input::{Input, Resource};
use super::{journals, queues, singles, tables};
use crate::args::Import;
use crate::exit::{Failure, Result, bail};
use crate::transfer::progress;
use crate::transfer::record::{Kind, Record};

/// How many resources to import concurrently. Concurrency lets many small resources share disk syncs.
const CONCURRENT_RESOURCES: usize = 512;
/// How many of those may exceed [`SMALL_BYTES`] or [`SMALL_RECORDS`]. This limits the memory for batches, and
/// how long their calls wait in the client.
const CONCURRENT_LARGE_RESOURCES: usize = 16;
const SMALL_BYTES: u64 = 8 << 10;
const SMALL_RECORDS: u64 = 16;
/// The maximum number of records in a batch. Batches are also limited by [`BATCH_BYTES`].
const BATCH_RECORDS: usize = 500;
const BATCH_BYTES: usize = 512 << 10;

/// Counts what a pass did, or would do, with the lines of one resource.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) new: u64,
    pub(super) same: u64,
    pub(super) overwritten: u64,
    pub(super) skipped: u64,
    /// How many of the skipped lines have expired since the export.
    pub(super) expired: u64,
    pub(super) conflicts: u64,
    pub(super) first_conflict: Option<String>,
}

/// How the cluster's existing data compares with a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Found {
    Nothing,
    Same,
    Other,
}

impl Found {
    pub(super) fn of<T: PartialEq>(held: Option<T>, wanted: &T) -> Found {
        held.map_or(Found::Nothing, |held| if held == *wanted { Found::Same } else { Found::Other })
    }
}

/// The state of a pass while it processes one resource.
pub(super) struct Pass<'a> {
    pub(super) args: &'a Import,
    pub(super) is_writing: bool,
    pub(super) path: &'a str,
    /// Whether the resource existed in the cluster when this pass reached it.
    pub(super) exists: bool,
    pub(super) tally: Tally,
    pub(super) bar: &'a ProgressBar,
    session: &'a Arc<dyn Session>,
    pub(super) input: &'a Input,
    pub(super) resource: &'a Resource,
}

impl<'a> Pass<'a> {
    /// Runs a pass over all resources, and returns their tallies in the order of `input.resources`.
    pub(super) async fn run(
        atomix: &Atomix,
        input: &Input,
        args: &Import,
        is_writing: bool,
    ) -> Result<Vec<Tally>> {
        let session = &atomix.session().await?;
        let records = input.resources.values().map(|resource| resource.records).sum();
        let bar = &progress::step(if is_writing { "importing" } else { "comparing" }, Some(records));
        let large = Semaphore::new(CONCURRENT_LARGE_RESOURCES);
        let visits = stream::iter(&input.resources).map(async |(path, resource)| {
            let is_large = resource.bytes() > SMALL_BYTES || resource.records > SMALL_RECORDS;
            let _permit = if is_large { Some(large.acquire().await) } else { None };
            let tally = Tally::default();
            let pass = Pass { args, is_writing, path, exists: false, tally, bar, session, input, resource };
            let named = |failure: Failure| Failure::new(failure.exit, format!("{path}: {}", failure.message));
            pass.visit(atomix).await.map_err(named)
        });
        visits.buffered(CONCURRENT_RESOURCES).try_collect().await
    }

    async fn visit(mut self, atomix: &Atomix) -> Result<Tally> {
        let kind = self.resource.kind;
        match atomix.exists(self.path).await? {
            Some(other) if other != kind.name() => {
                bail!(
                    "the resource is a {other} in the cluster, but a {} in the input; use --to to import \
                     to another path. If nobody needs the existing resource's contents, you can delete \
                     it instead",
                    kind.name()
                )
            }
            found => self.exists = found.is_some(),
        }
        match kind {
            // Open the queue even in the comparison pass, to check that the servers can import tasks.
            // Creating a queue this way is harmless, because an unused queue is removed automatically.
            Kind::Queue => queues::import(&mut self).await?,
            Kind::Journal => journals::import(&mut self).await?,
            // Opening the resource would create it, which the comparison pass must not do.
            _ if !self.exists && !self.is_writing => {
                for record in self.records() {
                    let (line, record) = record?;
                    if self.unexpired(line, record).is_some() {
                        self.decide(line, Found::Nothing);
                    }
                }
            }
            Kind::Map => tables::import::<Table<Maps>>(&mut self).await?,
            Kind::Set => tables::import::<Table<Sets>>(&mut self).await?,
            Kind::MultiMap => tables::import::<Table<MultiMaps>>(&mut self).await?,
            Kind::LegacyMap => tables::import_legacy(&mut self).await?,
            Kind::Value | Kind::Long | Kind::Semaphore | Kind::Latch | Kind::Shards => {
                singles::import(&mut self).await?;
            }
        }
        Ok(self.tally)
    }

    pub(super) async fn open<R: resource::Resource>(
        &self,
        configuration: &R::Configuration,
    ) -> Result<Handle<R>> {
        Ok(Handle::open(self.session, self.path, configuration, Sharing::Shared).await?)
    }

    pub(super) fn records(&self) -> impl Iterator<Item = Result<(u64, Record)>> + use<'a> {
        self.input.records(self.resource)
    }

    /// Returns the records in batches that each fit in one command.
    pub(super) fn batches(&self) -> impl Iterator<Item = Result<Vec<(u64, Record)>>> + use<'a> {
        let mut records = self.records().peekable();
        std::iter::from_fn(move || {
            let mut bytes = 0;
            let mut batch = Vec::new();
            let mut fits = |record: &Result<_>, count| {
                let size =
                    record.as_ref().ok().and_then(|it| postcard::experimental::serialized_size(it).ok());
                bytes += size.unwrap_or_default();
                count == 0 || (count < BATCH_RECORDS && bytes <= BATCH_BYTES)
            };
            while let Some(record) = records.next_if(|record| fits(record, batch.len())) {
                batch.push(record);
            }
            (!batch.is_empty()).then(|| batch.into_iter().collect())
        })
    }

    /// Subtracts the age of the export from a record's TTL. If no time is left, counts the line as expired
    /// and returns `None`.
    pub(super) fn unexpired(&mut self, line: u64, mut record: Record) -> Option<Record> {
        if let Record::Entry { ttl_ms: Some(left), .. }
        | Record::Value { ttl_ms: Some(left), .. }
        | Record::Result(KeptRecord { ttl_ms: left, .. }) = &mut record
            && !self.args.keep_ttls
            && let Some(age) = self.input.facts.age_ms(line)
        {
            *left = left.saturating_sub(age);
            if *left == 0 {
                self.count_expired();
                return None;
            }
        }
        Some(record)
    }

    pub(super) fn count_expired(&mut self) {
        self.bar.inc(1);
        self.tally.skipped += 1;
        self.tally.expired += 1;
    }

    /// Adds a line to the tally, and returns `true` if this pass should write it.
    pub(super) fn decide(&mut self, line: u64, found: Found) -> bool {
        self.bar.inc(1);
        match found {
            Found::Nothing => self.tally.new += 1,
            Found::Other if self.args.overwrite => self.tally.overwritten += 1,
            Found::Same => {
                self.tally.same += 1;
                return false;
            }
            Found::Other => {
                self.keep_existing(
                    1,
                    line,
                    "already has a different value; add --skip-existing to keep it. \
                    If you no longer need the existing value, add --overwrite instead",
                );
                return false;
            }
        }
        self.is_writing
    }

    /// Counts lines that won't be written because the cluster has different data. They count as skipped with
    /// `--skip-existing`, and as conflicts otherwise.
    pub(super) fn keep_existing(&mut self, lines: u64, first: u64, finding: &str) {
        if self.args.skip_existing {
            self.tally.skipped += lines;
        } else {
            self.tally.conflicts += lines;
            self.tally.first_conflict.get_or_insert_with(|| format!("line {first}: {} {finding}", self.path));
        }
    }
}
