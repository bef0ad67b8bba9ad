//! One pass over all resources of an import. The first only compares. The second decides again as it writes, because
//! clients may have written meanwhile.

use std::sync::Arc;

use atomix::collections::tables::{Maps, MultiMaps, Sets, Table};
use atomix::resource::{self, Handle, Sharing};
use atomix::{Atomix, Session};
use futures_util::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;

use super::input::{Input, Resource};
use super::{queues, singles, tables};
use crate::args::Import;
use crate::exit::{Failure, Result, bail};
use crate::transfer::progress;
use crate::transfer::record::{Kind, Record};

/// Resources that are imported at once. Many small ones then share their syncs.
const CONCURRENT_RESOURCES: usize = 16;
/// Records of a batch. It also ends at [`BATCH_BYTES`].
const BATCH_RECORDS: usize = 500;
const BATCH_BYTES: usize = 512 << 10;

/// What a pass does, or would do, with the lines of one resource.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) new: u64,
    pub(super) same: u64,
    pub(super) overwritten: u64,
    pub(super) skipped: u64,
    pub(super) conflicts: u64,
    pub(super) first_conflict: Option<String>,
}

/// What the cluster has in the place of a record.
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

/// A pass at one resource.
pub(super) struct Pass<'a> {
    pub(super) args: &'a Import,
    pub(super) is_writing: bool,
    pub(super) path: &'a str,
    /// Whether the cluster had the resource when this pass got to it.
    pub(super) exists: bool,
    pub(super) tally: Tally,
    pub(super) bar: &'a ProgressBar,
    session: &'a Arc<dyn Session>,
    pub(super) input: &'a Input,
    pub(super) resource: &'a Resource,
}

impl<'a> Pass<'a> {
    /// Returns the tallies in the order of the input's resources.
    pub(super) async fn run(
        atomix: &Atomix,
        input: &Input,
        args: &Import,
        is_writing: bool,
    ) -> Result<Vec<Tally>> {
        let session = &atomix.session().await?;
        let records = input.resources.values().map(|resource| resource.records).sum();
        let bar = &progress::step(if is_writing { "importing" } else { "comparing" }, Some(records));
        let visits = stream::iter(&input.resources).map(async |(path, resource)| {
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
                    "it is a {other} in the cluster, but a {} in the input; use --to to import to another \
                     path. Only if nobody needs its contents, delete it instead",
                    kind.name()
                )
            }
            found => self.exists = found.is_some(),
        }
        match kind {
            // An unused queue disappears again, and its opening shows whether the servers can import tasks.
            Kind::Queue => queues::import(&mut self).await?,
            // A comparison must not create the resource.
            _ if !self.exists && !self.is_writing => {
                self.tally.new = self.resource.records;
                self.bar.inc(self.resource.records);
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

    /// Returns the records in batches. A batch fits into one command.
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

    /// Counts a line. Returns whether this pass must write it.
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

    /// Counts lines that are not written, because the cluster has something else.
    pub(super) fn keep_existing(&mut self, lines: u64, first: u64, finding: &str) {
        if self.args.skip_existing {
            self.tally.skipped += lines;
        } else {
            self.tally.conflicts += lines;
            self.tally.first_conflict.get_or_insert_with(|| format!("line {first}: {} {finding}", self.path));
        }
    }
}
