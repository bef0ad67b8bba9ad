//! The lines of an export. `docs/reference/formats.md` describes them for users.

use atomix::queue::{Dropped, Returned};
use atomix::resource::encoding::Any;
use serde::{Deserialize, Serialize};

use super::exact;
use super::worklog::present;

/// The version of the export format.
pub(super) const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case", deny_unknown_fields)]
pub(super) enum Line {
    Export(Header),
    Skipped {
        path: String,
        kind: String,
    },
    End {},
    Map(Entry),
    LegacyMap(Entry),
    Multimap(Entry),
    Set(Element),
    Value(Element),
    Long {
        path: String,
        value: Any,
    },
    Queue(Settings),
    Task(Box<Task>),
    Result(TaskResult),
    Schedule(Schedule),
    Semaphore {
        path: String,
        permits: u32,
    },
    Latch {
        path: String,
        #[serde(with = "exact")]
        count: u64,
        #[serde(with = "exact")]
        left: u64,
    },
    Shards {
        path: String,
        layout: Layout,
        #[serde(default, skip_serializing_if = "is_default")]
        configured: bool,
    },
    Journal(Journal),
    Item {
        path: String,
        #[serde(with = "exact")]
        position: u64,
        #[serde(default, with = "exact", skip_serializing_if = "is_default")]
        age_ms: u64,
        value: Any,
    },
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) format: u32,
    pub(super) path: String,
    pub(super) cluster: String,
    #[serde(with = "exact")]
    pub(super) index: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) time: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Entry {
    pub(super) path: String,
    pub(super) key: Any,
    pub(super) value: Any,
    #[serde(default, with = "exact", skip_serializing_if = "is_default")]
    pub(super) ttl_ms: Option<u64>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Element {
    pub(super) path: String,
    pub(super) value: Any,
    #[serde(default, with = "exact", skip_serializing_if = "is_default")]
    pub(super) ttl_ms: Option<u64>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Settings {
    pub(super) path: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) attempts: Option<u32>,
    #[serde(default, with = "exact", skip_serializing_if = "is_default")]
    pub(super) patience_ms: Option<u64>,
    #[serde(default, with = "exact", skip_serializing_if = "is_default")]
    pub(super) capacity: Option<u64>,
    #[serde(default, with = "exact", skip_serializing_if = "is_default")]
    pub(super) backoff_ms: Option<(u64, u64)>,
    #[serde(default, with = "exact", skip_serializing_if = "is_default")]
    pub(super) time_limit_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) rate_limit: Option<RateLimit>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) configured: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) paused: bool,
    #[serde(default, with = "exact", skip_serializing_if = "is_default")]
    pub(super) resumes_in_ms: Option<u64>,
    #[serde(default, with = "exact", skip_serializing_if = "is_default")]
    pub(super) keep_results_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) group_concurrency: Option<u32>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) undo_handler: bool,
}

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RateLimit {
    pub(super) tasks: u32,
    #[serde(with = "exact")]
    pub(super) period_ms: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Task {
    pub(super) path: String,
    pub(super) value: Any,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) key: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) rerun: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) group: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) headers: Vec<(String, String)>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) priority: i8,
    #[serde(default, with = "exact", skip_serializing_if = "is_default")]
    pub(super) delay_ms: u64,
    #[serde(default, with = "exact", skip_serializing_if = "is_default")]
    pub(super) age_ms: u64,
    #[serde(default, with = "exact", skip_serializing_if = "is_default")]
    pub(super) tick: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) dead: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) attempts: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) returned: Option<Returned>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) errors: Vec<TaskError>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) origin: Option<String>,
    #[serde(default, with = "exact", skip_serializing_if = "is_default")]
    pub(super) keep_result_ms: u64,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "is_default")]
    pub(super) progress: Option<Any>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) key_seed: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) steps: Vec<Step>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) undo: Option<Undo>,
}

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Step {
    pub(super) name: String,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "is_default")]
    pub(super) output: Option<Any>,
    #[serde(default, with = "exact", skip_serializing_if = "is_default")]
    pub(super) sleep_ms: Option<u64>,
}

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Undo {
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) canceled: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) started: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) done: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) attempts: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) steps: usize,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) error: Option<TaskError>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TaskResult {
    pub(super) path: String,
    #[serde(with = "exact")]
    pub(super) id: u64,
    #[serde(with = "exact")]
    pub(super) ttl_ms: u64,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "is_default")]
    pub(super) value: Option<Any>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) dropped: Option<Dropped>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) attempts: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) undo: Option<Undo>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) error: Option<TaskError>,
}

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TaskError {
    pub(super) attempt: u32,
    pub(super) reason: Returned,
    pub(super) text: String,
    #[serde(default, with = "exact")]
    pub(super) age_ms: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Schedule {
    pub(super) path: String,
    pub(super) name: String,
    pub(super) text: String,
    #[serde(with = "exact")]
    pub(super) covered: Vec<(u64, u64)>,
    #[serde(default, with = "exact", skip_serializing_if = "is_default")]
    pub(super) covered_local: Vec<(u64, u64)>,
    #[serde(default, with = "exact", skip_serializing_if = "is_default")]
    pub(super) last_tick: Option<u64>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Journal {
    pub(super) path: String,
    #[serde(with = "exact")]
    pub(super) max_age_ms: u64,
    #[serde(with = "exact")]
    pub(super) max_bytes: u64,
    pub(super) when_full: WhenFull,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) configured: bool,
    #[serde(with = "exact")]
    pub(super) oldest: u64,
    #[serde(default, with = "exact", skip_serializing_if = "is_default")]
    pub(super) dropped_age_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) readers: Vec<Reader>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum WhenFull {
    DropOldest,
    Reject,
}

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Reader {
    pub(super) name: String,
    #[serde(with = "exact")]
    pub(super) position: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Layout {
    Count(u32),
    Names(Vec<String>),
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
