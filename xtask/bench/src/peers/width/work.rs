//! Lists the operations and their sizes, and times the calls of one cell.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use harness::task::Result;
use serde::Serialize;
use tokio::time::timeout;

use crate::measure::rounds::median;
use crate::measure::text::integer;
use crate::measure::workers::OPERATION_TIMEOUT;
use crate::peers::load::key;

/// The folder of all measured resources.
pub(super) const FOLDER: &str = "/width";
/// The size of a value, unless the row varies it.
const VALUE_BYTES: usize = 100;
const LEAST_CALLS: usize = 3;
/// The name of a journal's reader.
pub(super) const READER: &str = "reader";
/// The permits of the semaphore, and the count of the latch. They never run out.
pub(super) const PLENTY: u32 = 1_000_000_000;

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) enum Operation {
    Put,
    PutBinary,
    Get,
    Update,
    List,
    Watch,
    Sync,
    MultimapPut,
    MultimapGet,
    SetAdd,
    SetContains,
    ValueSet,
    ValueGet,
    CounterAdd,
    NextId,
    Lock,
    ReadLock,
    Semaphore,
    Election,
    Latch,
    Barrier,
    RateLimit,
    MeteredCall,
    WriteKeys,
    ReadKeys,
    AddToCounters,
    Publish,
    Append,
    AppendToFollower,
    ReadJournal,
    RewindAndAdvance,
    BusRequest,
    Join,
    Members,
    PushAndPop,
    Submit,
    Abort,
    Take,
    Complete,
    AwaitResult,
    RunStep,
    Progress,
    ShardOwner,
}

/// What a row varies. The larger number is ten times a usual one.
#[derive(Clone, Copy)]
pub(super) enum Size {
    /// The operation has no size.
    Fixed,
    /// The bytes of a value.
    Bytes,
    /// The items that each call handles.
    Handled(&'static str, [usize; 2]),
    /// The items that the resource holds, which shouldn't affect a call.
    Stored(&'static str, [usize; 2]),
}

impl Size {
    pub(super) fn numbers(self) -> Vec<usize> {
        match self {
            Size::Fixed => vec![1],
            Size::Bytes => vec![VALUE_BYTES, 100_000],
            Size::Handled(_, numbers) | Size::Stored(_, numbers) => numbers.into(),
        }
    }

    pub(super) fn describe(self, number: usize) -> String {
        match self {
            Size::Fixed => String::new(),
            Size::Bytes => format!("{} bytes", integer(number)),
            Size::Handled(unit, _) | Size::Stored(unit, _) => format!("{} {unit}", integer(number)),
        }
    }
}

const STORED: Size = Size::Stored("stored", [100, 100_000]);
const LISTED: Size = Size::Handled("entries", [10, 10_000]);
const KEYS: Size = Size::Handled("keys", [2, 1_000]);
const HOLDERS: Size = Size::Stored("holders", [1, 300]);

pub(super) const ROWS: &[(&str, Operation, Size)] = &[
    ("map put", Operation::Put, Size::Bytes),
    ("map put", Operation::Put, STORED),
    ("task step", Operation::RunStep, Size::Bytes),
    ("map put, binary", Operation::PutBinary, Size::Bytes),
    ("map get", Operation::Get, Size::Bytes),
    ("map get", Operation::Get, STORED),
    ("map update", Operation::Update, Size::Bytes),
    ("map list", Operation::List, LISTED),
    ("map put to watcher", Operation::Watch, Size::Bytes),
    ("map watch until synced", Operation::Sync, LISTED),
    ("multimap put + remove", Operation::MultimapPut, STORED),
    ("multimap get", Operation::MultimapGet, LISTED),
    ("set add + remove", Operation::SetAdd, STORED),
    ("set contains", Operation::SetContains, STORED),
    ("value set", Operation::ValueSet, Size::Bytes),
    ("value get", Operation::ValueGet, Size::Bytes),
    ("counter add", Operation::CounterAdd, Size::Fixed),
    ("next ID", Operation::NextId, Size::Fixed),
    ("lock + unlock", Operation::Lock, Size::Fixed),
    ("read lock + unlock", Operation::ReadLock, HOLDERS),
    ("semaphore acquire + release", Operation::Semaphore, HOLDERS),
    ("election win + resign", Operation::Election, Size::Fixed),
    ("latch count down", Operation::Latch, Size::Fixed),
    ("barrier wait", Operation::Barrier, Size::Fixed),
    ("rate limiter acquire", Operation::RateLimit, STORED),
    ("rate limiter, two limits + settle", Operation::MeteredCall, STORED),
    ("transaction, writes", Operation::WriteKeys, KEYS),
    ("transaction, reads", Operation::ReadKeys, KEYS),
    ("transaction, counters", Operation::AddToCounters, Size::Handled("counters", [2, 1_000])),
    ("topic publish to subscriber", Operation::Publish, Size::Bytes),
    ("journal append", Operation::Append, Size::Bytes),
    ("journal append", Operation::Append, STORED),
    ("journal append to follower", Operation::AppendToFollower, Size::Bytes),
    ("journal read", Operation::ReadJournal, Size::Handled("items", [10, 10_000])),
    ("journal rewind + read + advance", Operation::RewindAndAdvance, STORED),
    ("bus request", Operation::BusRequest, Size::Bytes),
    ("group join + leave", Operation::Join, Size::Stored("members", [3, 300])),
    ("group list", Operation::Members, Size::Handled("members", [3, 300])),
    ("queue push + pop", Operation::PushAndPop, Size::Bytes),
    ("task submit", Operation::Submit, Size::Bytes),
    ("task submit + abort", Operation::Abort, STORED),
    ("task submit + take + done", Operation::Take, Size::Bytes),
    ("task submit to outcome", Operation::Complete, Size::Bytes),
    ("task submit to result", Operation::AwaitResult, Size::Bytes),
    ("task progress", Operation::Progress, Size::Fixed),
    ("shard owner", Operation::ShardOwner, Size::Stored("shards", [16, 1_000])),
];

/// One operation at one size. The scripts receive it as JSON.
#[derive(Serialize)]
pub(super) struct Work {
    pub(super) operation: Operation,
    pub(super) path: String,
    /// The key that a call for a single key uses. It is one of [`Work::keys`].
    pub(super) key: String,
    pub(super) value: String,
    /// The number of items in the resource.
    pub(super) count: usize,
    seconds: f64,
}

/// The median latency in milliseconds, or `None` if the interface doesn't have the operation.
pub(super) type Latency = Option<f64>;

impl Work {
    pub(super) fn new(operation: Operation, size: Size, number: usize, budget: Duration) -> Self {
        let (bytes, count) = if matches!(size, Size::Bytes) { (number, 1) } else { (VALUE_BYTES, number) };
        let path = format!("{FOLDER}/{}", unique());
        let (key, value) = (key(count / 2), "x".repeat(bytes));
        Work { operation, path, key, value, count, seconds: budget.as_secs_f64() }
    }

    pub(super) fn keys(&self) -> Vec<String> {
        (0..self.count).map(key).collect()
    }

    /// Returns a path or an etcd key for each item.
    pub(super) fn paths(&self) -> Vec<String> {
        (0..self.count).map(|number| format!("{}/{}", self.path, key(number))).collect()
    }

    /// Returns how many calls can use one attempt, so that its task stays within the limits on steps. The call
    /// that takes the next task is slower, which hardly affects the median.
    pub(super) fn calls_per_attempt(&self) -> usize {
        (700_000 / self.value.len()).min(500)
    }

    /// Repeats a call until the time is up. The call returns whether its result was right. The first call
    /// doesn't count, because it may open the resource.
    pub(super) async fn time(&self, mut call: impl AsyncFnMut() -> Result<bool>) -> Result<Latency> {
        let mut millis = Vec::new();
        let start = Instant::now();
        while millis.len() <= LEAST_CALLS || start.elapsed().as_secs_f64() < self.seconds {
            let begun = Instant::now();
            ensure!(timeout(OPERATION_TIMEOUT, Box::pin(call())).await??, "a call has got the wrong result");
            millis.push(begun.elapsed().as_secs_f64() * 1e3);
        }
        Ok(Some(median(&millis[1..])))
    }

    /// Returns the operation as a transaction in JSON, for HTTP and the command line.
    pub(super) fn transaction(&self) -> String {
        use serde_json::json;

        let Work { path, value, .. } = self;
        let put = |key| json!({"op": "map put", "path": path, "key": key, "value": value});
        let get = |key| json!({"op": "map get", "path": path, "key": key});
        let add = |path| json!({"op": "long add", "path": path, "value": 1});
        match self.operation {
            Operation::WriteKeys => json!({"then": Vec::from_iter(self.keys().into_iter().map(put))}),
            Operation::ReadKeys => json!({"read": Vec::from_iter(self.keys().into_iter().map(get))}),
            _ => json!({"then": Vec::from_iter(self.paths().into_iter().map(add))}),
        }
        .to_string()
    }

    /// Returns what the JSON result of [`Work::transaction`] must contain.
    pub(super) fn transaction_result(&self) -> Expected<'_> {
        match self.operation {
            Operation::WriteKeys => Expected::Times(r#""done":true"#, 1),
            Operation::ReadKeys => Expected::Times(&self.value, self.count),
            _ => Expected::Times(r#""value":"#, self.count),
        }
    }
}

/// What a successful response or command must print.
#[derive(Clone, Copy)]
pub(super) enum Expected<'a> {
    /// The status or the exit code is the whole result.
    Success,
    Number,
    /// A text, and how often it occurs.
    Times(&'a str, usize),
}

impl Expected<'_> {
    pub(super) fn is_met_by(self, output: &str) -> bool {
        match self {
            Expected::Success => true,
            Expected::Number => output.trim().parse::<u64>().is_ok(),
            Expected::Times(text, times) => output.matches(text).count() == times,
        }
    }
}

/// Returns a different number each time.
pub(super) fn unique() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}
