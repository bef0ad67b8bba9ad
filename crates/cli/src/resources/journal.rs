//! `atomix journal`.

use atomix::messaging::journal::{Follower, Item, Position, Start, Status, WhenFull};
use atomix::resource::encoding::Any;
use atomix::{Atomix, DistributedJournal, Error, ResourceError, Retention};
use atomix_http::json::journals::{JournalItem, JournalStatus};
use serde_json::json;

use crate::args::{At, Journal, Overflow, ReaderAt, ResourceQuery, RetentionAt, ValueAt};
use crate::client::session;
use crate::exit::{Result, ensure, failure, print, say};
use crate::output::durations::rough;
use crate::output::table::Table;
use crate::output::text::{field, name};
use crate::resources::{lines, values};

type AnyJournal = DistributedJournal<Any>;

/// Runs `atomix journal`.
pub(crate) async fn run(args: Journal) -> Result {
    match args {
        Journal::Create(args) => create(&args).await,
        Journal::Set(args) => {
            let retention = retention_of(&args)?;
            with(&args.at, async |journal| Ok(journal.set_retention(retention).await?)).await
        }
        Journal::Append(ValueAt { at, value, json, output }) => {
            let item = values::read(value.as_deref(), None, json)?;
            let position = with(&at, async |journal| Ok(journal.append(&item).await?)).await?;
            print_position(position, output.is_json());
            Ok(())
        }
        Journal::Read { look: ResourceQuery { at, json }, start, limit } => {
            with(&at, async |journal| read(&journal, start.into(), limit.unwrap_or(u64::MAX), json).await)
                .await
        }
        Journal::Follow { look: ResourceQuery { at, json }, start } => {
            let open = async |journal: AnyJournal| Ok(journal.follow(start.into()).await?);
            let next = async |items: &mut Follower<Any>| items.next().await.map(|item| line(item, json));
            at.follow(["following", "follow it again"], true, open, next).await
        }
        Journal::Trim { at, through } => {
            with(&at, async |journal| Ok(journal.trim(through).await?)).await.map(print)
        }
        Journal::Status(ResourceQuery { at, json }) => {
            let status = with(&at, async |journal| Ok(journal.status().await?)).await?;
            print(if json {
                name(&json!(JournalStatus::from(status)).to_string())
            } else {
                describe(&status)
            });
            Ok(())
        }
        Journal::Reader { reader: ReaderAt { look, reader }, start } => {
            let open =
                async |journal: AnyJournal| Ok(journal.reader(&reader, start.into()).await?.status().await?);
            with(&look.at, open).await.map(|status| print_position(status.position, look.json))
        }
        Journal::Advance { reader: ReaderAt { look, reader }, from, to } => {
            with(&look.at, async |journal| Ok(journal.existing_reader(&reader).advance(from, to).await?))
                .await
        }
        Journal::Rewind { reader: ReaderAt { look, reader }, start } => {
            let rewind =
                async |journal: AnyJournal| Ok(journal.existing_reader(&reader).rewind(start.into()).await?);
            with(&look.at, rewind).await.map(|position| print_position(position, look.json))
        }
        Journal::RemoveReader(ReaderAt { look, reader }) => {
            let existed =
                with(&look.at, async |journal| Ok(journal.existing_reader(&reader).remove().await?));
            ensure(existed.await?, format!("{} has no reader with this name", look.at.path))
        }
    }
}

/// Runs `command` on the journal at this path, which must exist.
async fn with<T>(at: &At, command: impl AsyncFnOnce(AnyJournal) -> Result<T>) -> Result<T> {
    let found = at.find(async |journal| command(journal).await.map(Some)).await?;
    found
        .ok_or_else(|| failure!("there is no journal at {}: create it with `atomix journal create`", at.path))
}

async fn create(args: &RetentionAt) -> Result {
    let (retention, At { path, cluster }) = (retention_of(args)?, &args.at);
    let create = async |atomix: &Atomix| match atomix.journal::<Any>(path, retention).await {
        // The general advice is to delete the resource.
        Err(error @ Error::Resource(ResourceError::OtherConfiguration { .. })) => {
            Err(failure!("{error}; to change its retention, use `atomix journal set`"))
        }
        created => Ok(created.map(drop)?),
    };
    session::with(cluster, create).await
}

fn retention_of(args: &RetentionAt) -> Result<Retention> {
    let when_full = match args.when_full {
        Overflow::DropOldest => WhenFull::DropOldest,
        Overflow::Reject => WhenFull::Reject,
    };
    let retention = Retention::new(args.max_age, args.max_bytes, when_full);
    retention.check().map(|()| retention).map_err(|error| failure!(Usage, "{error}"))
}

/// Prints the items that were stored when the command began, so that it finishes even if appends continue.
async fn read(journal: &AnyJournal, start: Start, limit: u64, is_json: bool) -> Result {
    let page = journal.read(start, usize::try_from(limit).unwrap_or(usize::MAX)).await?;
    let mut left = limit.min(page.items.len() as u64 + page.remaining);
    let (mut end, mut items) = (page.end(), page.items.into_iter());
    lines::print(async || {
        if left == 0 {
            return Ok(None);
        }
        if items.as_slice().is_empty() {
            let page = journal.read(end.into(), usize::try_from(left).unwrap_or(usize::MAX)).await?;
            (end, items) = (page.end(), page.items.into_iter());
        }
        left -= 1;
        Ok(items.next().map(|item| line(item, is_json)))
    })
    .await
}

fn line(item: Item<Any>, is_json: bool) -> String {
    if is_json {
        // `json!` would round the value's integers of more than 64 bits.
        name(&serde_json::to_string(&JournalItem::from(item)).expect("any value has a JSON form"))
    } else {
        format!("{}\t{}", item.position, field(&item.value, false))
    }
}

fn print_position(position: Position, is_json: bool) {
    if is_json {
        say!("{}", json!({ "position": position.to_string() }));
    } else {
        print(position);
    }
}

fn describe(Status { retention, items, bytes, oldest, newest, readers, .. }: &Status) -> String {
    let summary =
        format!("retention: {retention}\nitems: {items}, bytes: {bytes}\noldest: {oldest}, newest: {newest}");
    let mut table = Table::new(["reader", "position", "lag", "behind by", "next item"]);
    for reader in readers {
        let next = if reader.has_missed { "dropped" } else { "-" };
        table.mixed_row(&[&reader.name, &reader.position, &reader.lag, &rough(reader.lag_time), &next]);
    }
    if readers.is_empty() { summary } else { format!("{summary}\n\n{}", table.to_string().trim_end()) }
}
