//! `atomix export`.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::path::Path;

use atomix::backup::{BackupError, Contents};
use atomix::collections::tables::op::Entry;
use atomix::collections::tables::stored_entries;
use atomix::coordination::latch::Latch;
use atomix::coordination::semaphore::Semaphore;
use atomix::messaging::journal::{StoredJournal, stored_journal};
use atomix::queue::op::{Origin, Policy};
use atomix::queue::stored_queue;
use atomix::resource::{Bytes, ClusterTime, ResourceId, RestoreError, Stored, StoredResource};
use atomix::shards::Shards;
use atomix::variables::long::Long;
use atomix::variables::value::Value;
use atomix::{Atomix, Error, QueueSettings};
use indicatif::ProgressDrawTarget;
use sha2::{Digest, Sha256};

use super::line::{FORMAT, Header, Line};
use super::record::{JournalSetup, Kind, QueueSetup, Record, milliseconds, short_name};
use super::{progress, temporary_file, temporary_file_failed};
use crate::args::{Cluster, Export};
use crate::client::session;
use crate::exit::{Result, bail, denial, failure, note, write};
use crate::operations::backup;

/// The resource types whose state belongs to sessions or soon expires. Applications recreate it when they
/// connect.
const TRANSIENT_KINDS: [&str; 9] = [
    "lock",
    "std/lock",
    "std/election",
    "std/barrier",
    "std/group",
    "std/topic",
    "std/bus",
    "std/ids",
    "std/rate-limiter",
];
/// The only state version that the export can read.
const STATE_VERSION: u16 = 1;
/// The maximum number of resources to name in a message.
const MAX_NAMED_RESOURCES: usize = 5;
const OUTPUT_BYTES: usize = 64 << 10;

type Records = Box<dyn Iterator<Item = Result<Record, RestoreError>>>;

pub(crate) async fn run(args: &Export) -> Result {
    let (file, source) = match &args.from {
        Some(backup) => (seekable(backup)?, backup.as_path()),
        None => (download(&args.cluster).await?, Path::new("the state of the cluster")),
    };
    let (Contents { header, now, number, resources }, ids) =
        Contents::read_with_ids(file, &args.path).map_err(|error| backup::refused(source, error))?;
    if resources.is_empty() {
        let place = if args.from.is_some() {
            "in the backup; `atomix backup inspect` lists"
        } else {
            "in the cluster; `atomix list` shows"
        };
        bail!("there is nothing at {} {place} the resources", args.path);
    }
    name_skipped(&resources, args.allow_incomplete)?;

    let mut output = Output::default();
    output.line(&Line::Export(Header {
        format: FORMAT,
        path: args.path.clone(),
        cluster: header.cluster().to_string(),
        index: number.0,
        time: header
            .time()
            .and_then(|time| jiff::Timestamp::try_from(time).ok())
            .map(|time| time.to_string()),
    }));
    write_resources(resources, &ids, &header.cluster().to_string(), now, &mut output)?;
    output.line(&Line::End {});
    write(&output.0);
    Ok(())
}

/// A buffer for standard output.
#[derive(Default)]
struct Output(Vec<u8>);

impl Output {
    fn line(&mut self, line: &Line) {
        serde_json::to_writer(&mut self.0, line).expect("a line has only types of JSON");
        self.0.push(b'\n');
        if self.0.len() >= OUTPUT_BYTES {
            write(&self.0);
            self.0.clear();
        }
    }
}

fn write_resources(
    resources: Vec<StoredResource>,
    ids: &[ResourceId],
    cluster: &str,
    now: ClusterTime,
    output: &mut Output,
) -> Result {
    let length = |resource: &StoredResource| resource.state.range().end - resource.state.range().start;
    let bar = progress::step("exporting", Some(resources.iter().map(length).sum()));
    if io::stdout().is_terminal() {
        bar.set_draw_target(ProgressDrawTarget::hidden());
    }
    for (resource, id) in resources.into_iter().zip(ids) {
        let end = bar.position() + length(&resource);
        let Some(kind) = exportable(&resource) else {
            output.line(&Line::Skipped { path: resource.path, kind: resource.kind });
            bar.set_position(end);
            continue;
        };
        let StoredResource { path, state, .. } = resource;
        let hash = Sha256::digest(format!("{cluster} {}", id.0));
        let source = u64::from_le_bytes(std::array::from_fn(|place| hash[place]));
        let unreadable = |RestoreError(reason)| {
            failure!(
                DataDirectory,
                "can't read {path}: {reason}; use the version of atomix that the servers run"
            )
        };
        for record in records(kind, source, state, now).map_err(unreadable)? {
            let record = record.map_err(unreadable)?;
            // Estimate progress from the record's serialized size, which is close to its size in the
            // snapshot.
            let bytes = postcard::experimental::serialized_size(&record).unwrap_or_default();
            bar.set_position(end.min(bar.position() + bytes as u64));
            output.line(&record.into_line(kind, path.clone()));
        }
        bar.set_position(end);
    }
    Ok(())
}

fn exportable(resource: &StoredResource) -> Option<Kind> {
    Kind::named(&resource.kind).filter(|_| resource.version == STATE_VERSION)
}

/// Reads a resource's records from its stored state. `source` identifies the resource across all clusters,
/// and becomes part of each task's origin.
fn records(kind: Kind, source: u64, mut state: Stored, now: ClusterTime) -> Result<Records, RestoreError> {
    let single = match kind {
        Kind::Map | Kind::Set | Kind::MultiMap => {
            let record = move |(key, value, deadline): (_, _, Option<ClusterTime>)| Record::Entry {
                key,
                value,
                ttl_ms: deadline.map(|deadline| deadline.0.saturating_sub(now.0)),
            };
            return Ok(Box::new(stored_entries(state)?.map(move |entry| entry.map(record))));
        }
        Kind::LegacyMap => {
            // The entries are the first field of the legacy map's state, whose format can't change.
            let record = |(key, Entry { value, .. })| Record::Entry { key, value, ttl_ms: None };
            return Ok(Box::new(state.list::<(Bytes, Entry)>()?.map(move |entry| entry.map(record))));
        }
        Kind::Queue => {
            let queue = stored_queue(state, now)?;
            let (is_configured, is_paused) = (queue.is_configured, queue.is_paused);
            let resumes_in_ms = queue.resumes_in.map(milliseconds).filter(|left| *left > 0);
            let has_setup = is_configured
                || is_paused
                || queue.has_undo_handler
                || resumes_in_ms.is_some()
                || queue.settings != QueueSettings::default();
            let policy = Policy {
                keep_results_ms: queue.settings.get_keep_results().map(milliseconds),
                group_concurrency: queue.settings.get_group_concurrency(),
            };
            let (settings, has_undo_handler) = (queue.settings.into(), queue.has_undo_handler);
            let setup =
                QueueSetup { settings, is_configured, is_paused, resumes_in_ms, policy, has_undo_handler };
            let first = has_setup.then_some(Ok(Record::Settings(setup))).into_iter();
            let origin = move |id| Origin { queue: source, id };
            let queued = queue.records.map(move |read| {
                read.map(|(id, (record, worklog))| {
                    Record::Queued(record, id.map(origin), worklog.map(Box::new))
                })
            });
            return Ok(Box::new(
                first.chain(queued).chain(queue.results.map(|read| read.map(Record::Result))),
            ));
        }
        Kind::Journal => {
            let StoredJournal { retention, is_configured, history, items } = stored_journal(state, now)?;
            let first = Record::Journal(JournalSetup { retention, is_configured, history });
            return Ok(Box::new([Ok(first)].into_iter().chain(items.map(|item| item.map(Record::Item)))));
        }
        Kind::Value => {
            let held = state.whole::<Value>()?.exported(now);
            held.map(|(value, ttl)| Record::Value { value, ttl_ms: ttl.map(milliseconds) })
        }
        Kind::Long => Some(Record::Long(state.whole::<Long>()?.exported())),
        Kind::Semaphore => state.whole::<Semaphore>()?.exported().map(Record::Permits),
        Kind::Latch => {
            let (count, left) = state.whole::<Latch>()?.exported();
            Some(Record::Latch { count, left })
        }
        Kind::Shards => {
            let (layout, is_set) = state.whole::<Shards>()?.exported();
            Some(Record::Layout { layout, is_set })
        }
    };
    Ok(Box::new(single.into_iter().map(Ok)))
}

/// Prints which resources the export leaves out. If any of them hold persistent data, fails unless
/// `allows_incomplete` is set, because the user might delete the originals after exporting.
fn name_skipped(resources: &[StoredResource], allows_incomplete: bool) -> Result {
    let skipped = resources.iter().filter(|resource| exportable(resource).is_none());
    let (transient, lasting): (Vec<_>, Vec<_>) =
        skipped.partition(|resource| TRANSIENT_KINDS.contains(&resource.kind.as_str()));
    let names = |all: &[&StoredResource]| {
        let names = Vec::from_iter(
            all.iter().take(MAX_NAMED_RESOURCES).map(|it| format!("{} ({})", it.path, short_name(&it.kind))),
        );
        match all.len() - names.len() {
            0 => names.join(", "),
            more => format!("{} and {more} more", names.join(", ")),
        }
    };
    if !lasting.is_empty() {
        let finding = format!(
            "the export format doesn't support {} (use `atomix backup` to save everything)",
            names(&lasting)
        );
        if !allows_incomplete {
            bail!("nothing was exported, because {finding}; to export the rest, add --allow-incomplete");
        }
        note(&format!("the export is incomplete: {finding}"));
    }
    if !transient.is_empty() {
        note(&format!(
            "not exported, because applications recreate them when they connect: {}",
            names(&transient)
        ));
    }
    Ok(())
}

/// Opens a backup. If it comes from a pipe, copies it to a temporary file first, because the export needs to
/// read from several positions.
fn seekable(source: &Path) -> Result<File> {
    let unreadable = |error: io::Error| backup::refused(source, BackupError::from(error));
    if source.is_dir() {
        bail!(Usage, "{} is a directory: pass a file written by `atomix backup`", source.display());
    }
    if source.is_file() && source.as_os_str() != "-" {
        return File::open(source).map_err(unreadable);
    }
    let mut input = progress::step("reading", None).wrap_read(backup::open(source)?);
    let mut copy = temporary_file()?;
    let mut piece = vec![0; OUTPUT_BYTES];
    loop {
        match input.read(&mut piece).map_err(unreadable)? {
            0 => return Ok(copy),
            read => copy.write_all(&piece[..read]).map_err(temporary_file_failed)?,
        }
    }
}

async fn download(cluster: &Cluster) -> Result<File> {
    let file = temporary_file()?;
    let stream = progress::step("receiving the state", None).wrap_write(file.try_clone()?);
    session::with(cluster, async |atomix| receive(atomix, stream).await).await?;
    Ok(file)
}

/// Writes the state of the cluster to `file`.
async fn receive(atomix: &Atomix, file: impl Write + Send + 'static) -> Result {
    match atomix.stream_unreported(file).await {
        Err(Error::Settings(reason)) => Err(temporary_file_failed(reason)),
        received => received.map(drop).map_err(denial::of_manager),
    }
}

#[cfg(test)]
mod deadlines {
    use super::*;
    use crate::args::Command;
    use crate::exit::Exit::Unreachable;
    use crate::fixture::stages::{Scene, Stage, check_stages};

    struct EmptyCluster;

    impl Scene for EmptyCluster {
        async fn prepare(_: Atomix) -> Self {
            EmptyCluster
        }

        async fn state(&self) -> String {
            String::new()
        }

        async fn execute(atomix: &Atomix, _: &Command) -> Result {
            receive(atomix, io::sink()).await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_export_times_out_in_each_stage() {
        let [position, state] =
            ["read the log position", "ask for the state"].map(|name| Stage::harmless(name, Unreachable));
        let stages = [Stage::CONNECT, position, state.polling()];
        check_stages::<EmptyCluster>(&[("export /", &stages)]).await;
    }
}
