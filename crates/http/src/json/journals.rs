//! JSON for journals.

use std::time::Duration;

use atomix::Retention;
use atomix::messaging::journal::{Item, Page, Position, ReaderStatus, Start, Status, WhenFull};
use atomix::resource::encoding::Any;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use utoipa::ToSchema;

use super::{Data, MAX_EXACT, milliseconds};

/// A position in a journal, as a string of decimal digits. Positions increase, but aren't consecutive.
#[derive(Clone, Copy, Debug, ToSchema)]
#[schema(value_type = String, pattern = "^[0-9]{1,20}$")]
pub struct JournalPosition(pub Position);

impl Serialize for JournalPosition {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for JournalPosition {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let position = String::deserialize(deserializer)?.parse();
        position.map(JournalPosition).map_err(|_| de::Error::custom("a position must consist of digits"))
    }
}

/// Parses the place after which a read starts.
///
/// # Errors
/// Returns a message if `text` isn't `beginning`, `now` or a position.
pub fn journal_start(text: &str) -> Result<Start, &'static str> {
    match text {
        "beginning" => Ok(Start::Beginning),
        "now" => Ok(Start::Now),
        _ => text.parse().map(Start::After).map_err(|_| "expected `beginning`, `now` or a position"),
    }
}

/// How long a journal keeps its items, and how much memory they may use.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct JournalRetention {
    /// The age at which an item is dropped, even if nobody has read it.
    #[schema(minimum = 1)]
    max_age_ms: u64,
    /// The maximum total size of the items. Each counts as its encoded value plus 32 bytes.
    #[schema(minimum = 64)]
    max_bytes: u64,
    #[schema(inline)]
    when_full: Overflow,
}

/// Whether a full journal drops its oldest items or rejects new ones.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
enum Overflow {
    DropOldest,
    Reject,
}

impl From<Retention> for JournalRetention {
    fn from(retention: Retention) -> Self {
        JournalRetention {
            max_age_ms: milliseconds(retention.max_age()),
            max_bytes: retention.max_bytes().min(MAX_EXACT),
            when_full: match retention.when_full() {
                WhenFull::DropOldest => Overflow::DropOldest,
                WhenFull::Reject => Overflow::Reject,
            },
        }
    }
}

impl From<JournalRetention> for Retention {
    fn from(JournalRetention { max_age_ms, max_bytes, when_full }: JournalRetention) -> Self {
        // The API reports larger limits as `MAX_EXACT`, so that number must match an unlimited retention.
        let uncapped = |number: u64| if number == MAX_EXACT { u64::MAX } else { number };
        let when_full = match when_full {
            Overflow::DropOldest => WhenFull::DropOldest,
            Overflow::Reject => WhenFull::Reject,
        };
        Retention::new(Duration::from_millis(uncapped(max_age_ms)), uncapped(max_bytes), when_full)
    }
}

/// An item of a journal.
#[derive(Debug, Serialize, ToSchema)]
pub struct JournalItem {
    position: JournalPosition,
    /// How long ago the item was appended.
    age_ms: u64,
    value: Data,
}

impl From<Item<Any>> for JournalItem {
    fn from(Item { position, age, value, .. }: Item<Any>) -> Self {
        JournalItem { position: JournalPosition(position), age_ms: milliseconds(age), value: Data(value) }
    }
}

/// Consecutive items of a journal, oldest first. They follow the position `after`, and you continue by
/// reading after `end`.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct JournalPage {
    after: JournalPosition,
    items: Vec<JournalItem>,
    end: JournalPosition,
    /// The number of items that follow this page.
    remaining: u64,
}

impl From<Page<Any>> for JournalPage {
    fn from(page: Page<Any>) -> Self {
        JournalPage {
            after: JournalPosition(page.after),
            end: JournalPosition(page.end()),
            remaining: page.remaining,
            items: page.items.into_iter().map(JournalItem::from).collect(),
        }
    }
}

/// A named reader, which has processed all items through its `position`.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct JournalReader {
    name: String,
    position: JournalPosition,
    /// The number of stored items that the reader has yet to process.
    lag: u64,
    /// The age of the oldest of those items, or 0 if there are none.
    lag_ms: u64,
    /// Whether the reader's next item was dropped. Its reads then fail until you rewind it.
    has_missed: bool,
}

impl From<ReaderStatus> for JournalReader {
    fn from(ReaderStatus { name, position, lag, lag_time, has_missed, .. }: ReaderStatus) -> Self {
        let (position, lag_ms) = (JournalPosition(position), milliseconds(lag_time));
        JournalReader { name, position, lag, lag_ms, has_missed }
    }
}

/// The status of a journal. Reading after `oldest` returns all stored items, and reading after `newest`
/// returns only those that are appended later.
#[derive(Debug, Serialize, ToSchema)]
pub struct JournalStatus {
    retention: JournalRetention,
    /// The number of stored items.
    items: u64,
    /// The size that counts toward `max_bytes`.
    bytes: u64,
    oldest: JournalPosition,
    newest: JournalPosition,
    readers: Vec<JournalReader>,
}

impl From<Status> for JournalStatus {
    fn from(Status { retention, items, bytes, oldest, newest, readers, .. }: Status) -> Self {
        JournalStatus {
            retention: retention.into(),
            items,
            bytes,
            oldest: JournalPosition(oldest),
            newest: JournalPosition(newest),
            readers: readers.into_iter().map(JournalReader::from).collect(),
        }
    }
}
