//! Converts between lines and records. A *record* holds the same information as a data line of an export, but
//! with keys and values encoded as the cluster stores them.

use std::collections::BTreeSet;
use std::time::Duration;

use atomix::collections::legacy::map::MapState;
use atomix::collections::tables::op::KEY_BYTES;
use atomix::collections::tables::{MultiMaps, Sets, Table};
use atomix::coordination::latch::Latch;
use atomix::coordination::semaphore::Semaphore;
use atomix::messaging::journal::Journal;
use atomix::messaging::journal::op::{ExportedItem, History, READERS, is_valid_name};
use atomix::queue::Queue;
use atomix::queue::op::{
    AttemptEnd, Extras, KeptRecord, NewTask, Origin, Policy, QueueRecord, RatedSettings, ScheduleRecord,
    Span, TaskRecord, WorklogRecord,
};
use atomix::resource::encoding::{Any, decode_value, encode_value};
use atomix::resource::{Bytes, Index, Resource, limits};
use atomix::shards::{Layout, Shards};
use atomix::variables::long::Long;
use atomix::variables::value::Value;
use atomix::{JournalError, Position, QueueSettings, Retention, WhenFull};
use serde::{Deserialize, Serialize};

use super::data::{self, Form};
use super::line::{self, Element, Entry, Line, RateLimit};
use super::worklog::{result_line, result_of, take_worklog, with_worklog};

/// The resource types that can be exported.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Map,
    LegacyMap,
    Set,
    MultiMap,
    Value,
    Long,
    Queue,
    Semaphore,
    Latch,
    Shards,
    Journal,
}

const KINDS: [(Kind, &str); 11] = [
    (Kind::Map, <Table>::KIND),
    (Kind::LegacyMap, MapState::KIND),
    (Kind::Set, Table::<Sets>::KIND),
    (Kind::MultiMap, Table::<MultiMaps>::KIND),
    (Kind::Value, Value::KIND),
    (Kind::Long, Long::KIND),
    (Kind::Queue, Queue::KIND),
    (Kind::Semaphore, Semaphore::KIND),
    (Kind::Latch, Latch::KIND),
    (Kind::Shards, Shards::KIND),
    (Kind::Journal, Journal::KIND),
];

impl Kind {
    pub(super) fn named(name: &str) -> Option<Kind> {
        KINDS.iter().find(|(_, own)| *own == name).map(|(kind, _)| *kind)
    }

    /// Returns the name that users see, which is the same for both map types.
    pub(super) fn name(self) -> &'static str {
        KINDS.iter().find(|(kind, _)| *kind == self).map_or("", |(_, name)| short_name(name))
    }
}

pub(super) fn short_name(kind: &str) -> &str {
    kind.strip_prefix("std/").unwrap_or(kind)
}

#[derive(Serialize, Deserialize)]
pub(super) enum Record {
    Entry { key: Bytes, value: Bytes, ttl_ms: Option<u64> },
    Value { value: Bytes, ttl_ms: Option<u64> },
    Long(i64),
    Settings(QueueSetup),
    Queued(QueueRecord, Option<Origin>, Option<Box<WorklogRecord>>),
    Result(KeptRecord),
    Permits(u32),
    Latch { count: u64, left: u64 },
    Layout { layout: Layout, is_set: bool },
    Journal(JournalSetup),
    Item(ExportedItem),
}

/// A journal's exported state, apart from its items.
#[derive(Serialize, Deserialize)]
pub(super) struct JournalSetup {
    pub(super) retention: Retention,
    pub(super) is_configured: bool,
    pub(super) history: History,
}

/// A queue's exported state, apart from its tasks and schedules.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct QueueSetup {
    pub(super) settings: RatedSettings,
    pub(super) is_configured: bool,
    pub(super) is_paused: bool,
    /// The time that remains of a pause that has a duration.
    pub(super) resumes_in_ms: Option<u64>,
    pub(super) policy: Policy,
    pub(super) has_undo_handler: bool,
}

impl Record {
    /// Returns the record's identity, which consists of a namespace and a key. No two records of a resource
    /// may have the same identity.
    ///
    /// Results, dead tasks, tasks without a key and a journal's items have no identity. A rerun may share the
    /// identity of an earlier task.
    pub(super) fn identity(&self) -> Option<(u8, &[u8])> {
        match self {
            Record::Entry { key, .. } => Some((0, key)),
            Record::Queued(QueueRecord::Task(record), ..) => {
                let key = record.task.key.as_ref().filter(|_| !record.is_dead)?;
                Some((1, key.as_bytes()))
            }
            Record::Queued(QueueRecord::Schedule(name, ..), ..) => Some((2, name.as_bytes())),
            Record::Result(_) | Record::Item(_) => None,
            _ => Some((0, &[])),
        }
    }

    /// Returns the highest position in a record of a journal.
    pub(super) fn position(&self) -> Option<Position> {
        match self {
            Record::Journal(JournalSetup { history, .. }) => {
                history.readers.iter().map(|(_, position)| *position).chain([history.oldest]).max()
            }
            Record::Item(item) => Some(item.position),
            _ => None,
        }
    }

    pub(super) fn is_rerun(&self) -> bool {
        matches!(self, Record::Queued(QueueRecord::Task(record), ..) if record.extras.is_rerun)
    }

    pub(super) fn into_line(self, kind: Kind, path: String) -> Line {
        match self {
            Record::Entry { key, value, ttl_ms } => entry_line(kind, path, &key, &value, ttl_ms),
            Record::Value { value, ttl_ms } => {
                Line::Value(Element { path, value: Form::Value.written(&value), ttl_ms })
            }
            Record::Long(number) => {
                let bytes = encode_value(&number).expect("a number can be encoded");
                Line::Long { path, value: Form::Value.written(&bytes) }
            }
            Record::Settings(setup) => Line::Queue(settings_line(path, setup)),
            Record::Queued(QueueRecord::Task(record), origin, worklog) => {
                let worklog = worklog.map(|worklog| *worklog).unwrap_or_default();
                Line::Task(with_worklog(task_line(path, record, origin), worklog).into())
            }
            Record::Result(result) => Line::Result(result_line(path, result)),
            Record::Queued(
                QueueRecord::Schedule(name, ScheduleRecord { text, covered, last_tick }, local),
                ..,
            ) => {
                let pairs = |spans: Vec<Span>| spans.iter().map(|span| (span.from, span.to)).collect();
                let (covered, covered_local) = (pairs(covered), pairs(local));
                Line::Schedule(line::Schedule { path, name, text, covered, covered_local, last_tick })
            }
            Record::Permits(permits) => Line::Semaphore { path, permits },
            Record::Latch { count, left } => Line::Latch { path, count, left },
            Record::Layout { layout, is_set } => {
                let layout = match layout {
                    Layout::Count(count) => line::Layout::Count(count),
                    Layout::Names(names) => line::Layout::Names(names.into_iter().collect()),
                    _ => unreachable!("this version has no other layouts"),
                };
                Line::Shards { path, layout, configured: is_set }
            }
            Record::Journal(setup) => Line::Journal(journal_line(path, setup)),
            Record::Item(ExportedItem { position, age_ms, value }) => {
                Line::Item { path, position: position.into(), age_ms, value: Form::Value.written(&value) }
            }
        }
    }

    /// Converts a line to a validated record, with its path and resource type. Returns `None` for the
    /// `export`, `skipped` and `end` lines, which have no data.
    pub(super) fn of(line: Line) -> Result<Option<(String, Kind, Record)>, String> {
        let nothing = || encode_value(&()).map_err(|error| error.to_string());
        let entry = |key, value, ttl_ms| Record::Entry { key, value, ttl_ms };
        let (path, kind, record) = match line {
            Line::Export(_) | Line::Skipped { .. } | Line::End {} => return Ok(None),
            Line::Map(Entry { path, key, value, ttl_ms }) => {
                (path, Kind::Map, entry(Form::Key.read(key)?, Form::Value.read(value)?, ttl_ms))
            }
            Line::LegacyMap(Entry { path, key, value, ttl_ms }) => {
                match (data::read_encoded(&key), data::read_encoded(&value), ttl_ms) {
                    (Some(key), Some(value), None) => (path, Kind::LegacyMap, entry(key?, value?, None)),
                    _ => {
                        return Err("a `legacy-map` line must use `$encoded` for its key and value, and \
                        can't have `ttl_ms`"
                            .into());
                    }
                }
            }
            Line::Multimap(Entry { path, key, value, ttl_ms }) => {
                let is_whole = data::read_encoded(&key).is_some() && value == Any::Null;
                let pair = if is_whole { key } else { Any::List(vec![key, value]) };
                (path, Kind::MultiMap, entry(Form::Key.read(pair)?, nothing()?, ttl_ms))
            }
            Line::Set(Element { path, value, ttl_ms }) => {
                (path, Kind::Set, entry(Form::Key.read(value)?, nothing()?, ttl_ms))
            }
            Line::Value(Element { path, value, ttl_ms }) => {
                (path, Kind::Value, Record::Value { value: Form::Value.read(value)?, ttl_ms })
            }
            Line::Long { path, value } => {
                let number = decode_value(&Form::Value.read(value)?);
                (
                    path,
                    Kind::Long,
                    Record::Long(number.map_err(|_| "the value of a `long` must be a 64-bit integer")?),
                )
            }
            Line::Queue(line) => (line.path.clone(), Kind::Queue, Record::Settings(setup_of(&line))),
            Line::Task(line) => (line.path.clone(), Kind::Queue, task_of(*line)?),
            Line::Result(line) => (line.path.clone(), Kind::Queue, Record::Result(result_of(line)?)),
            Line::Schedule(line::Schedule { path, name, text, covered, covered_local, last_tick }) => {
                let spans =
                    |pairs: Vec<(u64, u64)>| pairs.into_iter().map(|(from, to)| Span { from, to }).collect();
                let record = ScheduleRecord { text, covered: spans(covered), last_tick };
                let schedule = QueueRecord::Schedule(name, record, spans(covered_local));
                (path, Kind::Queue, Record::Queued(schedule, None, None))
            }
            Line::Semaphore { path, permits } => (path, Kind::Semaphore, Record::Permits(permits)),
            Line::Latch { path, count, left } => (path, Kind::Latch, Record::Latch { count, left }),
            Line::Shards { path, layout, configured } => {
                let layout = match layout {
                    line::Layout::Count(count) => Layout::Count(count),
                    line::Layout::Names(names) => Layout::names(names),
                };
                (path, Kind::Shards, Record::Layout { layout, is_set: configured })
            }
            Line::Journal(line) => (line.path.clone(), Kind::Journal, Record::Journal(journal_of(line)?)),
            Line::Item { path, position, age_ms, value } => {
                let item =
                    ExportedItem { position: position.into(), age_ms, value: Form::Value.read(value)? };
                (path, Kind::Journal, Record::Item(item))
            }
        };
        record.check(kind)?;
        Ok(Some((path, kind, record)))
    }

    /// Rejects invalid records up front. Otherwise, the resource would reject them after other lines were
    /// already imported.
    fn check(&self, kind: Kind) -> Result<(), String> {
        let key_bytes = if kind == Kind::LegacyMap { limits::KEY_BYTES } else { KEY_BYTES };
        match self {
            Record::Entry { key, .. } if key.len() > key_bytes => {
                Err(format!("the key is {} bytes long, but the maximum is {key_bytes}", key.len()))
            }
            Record::Queued(record, ..) => record.check().map_err(|refusal| refusal.to_string()),
            Record::Latch { count, left } if left > count => Err("`left` is greater than `count`".into()),
            Record::Layout { layout, .. } => layout.check().map_err(|refusal| refusal.to_string()),
            _ => Ok(()),
        }
    }
}

fn entry_line(kind: Kind, path: String, key: &[u8], value: &[u8], ttl_ms: Option<u64>) -> Line {
    match kind {
        Kind::LegacyMap => {
            Line::LegacyMap(Entry { path, key: data::encoded(key), value: data::encoded(value), ttl_ms })
        }
        Kind::Set => Line::Set(Element { path, value: Form::Key.written(key), ttl_ms }),
        Kind::MultiMap => Line::Multimap(match &Form::Key.written(key) {
            Any::List(pair) if let [key, value] = &pair[..] => {
                Entry { path, key: key.clone(), value: value.clone(), ttl_ms }
            }
            _ => Entry { path, key: data::encoded(key), value: Any::Null, ttl_ms },
        }),
        _ => {
            Line::Map(Entry { path, key: Form::Key.written(key), value: Form::Value.written(value), ttl_ms })
        }
    }
}

pub(super) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn settings_line(path: String, setup: QueueSetup) -> line::Settings {
    let settings = QueueSettings::from(setup.settings);
    let backoff =
        Some(settings.get_backoff()).filter(|backoff| *backoff != QueueSettings::default().get_backoff());
    let rate = settings.get_rate_limit();
    line::Settings {
        path,
        attempts: settings.get_attempts(),
        patience_ms: settings.get_patience().map(milliseconds),
        capacity: settings.get_capacity(),
        backoff_ms: backoff.map(|(first, longest)| (milliseconds(first), milliseconds(longest))),
        time_limit_ms: settings.get_time_limit().map(milliseconds),
        rate_limit: rate.map(|(tasks, period)| RateLimit { tasks, period_ms: milliseconds(period) }),
        configured: setup.is_configured,
        paused: setup.is_paused,
        resumes_in_ms: setup.resumes_in_ms,
        keep_results_ms: setup.policy.keep_results_ms,
        group_concurrency: setup.policy.group_concurrency,
        undo_handler: setup.has_undo_handler,
    }
}

fn setup_of(line: &line::Settings) -> QueueSetup {
    let ms = Duration::from_millis;
    let mut settings = QueueSettings::default();
    settings = line.attempts.map_or(settings, |attempts| settings.attempts(attempts));
    settings = line.patience_ms.map_or(settings, |patience| settings.patience(ms(patience)));
    settings = line.capacity.map_or(settings, |capacity| settings.capacity(capacity));
    settings = line.backoff_ms.map_or(settings, |(first, longest)| settings.backoff(ms(first), ms(longest)));
    settings = line.time_limit_ms.map_or(settings, |limit| settings.time_limit(ms(limit)));
    settings =
        line.rate_limit.as_ref().map_or(settings, |rate| settings.rate_limit(rate.tasks, ms(rate.period_ms)));
    QueueSetup {
        settings: settings.into(),
        is_configured: line.configured,
        is_paused: line.paused,
        resumes_in_ms: line.resumes_in_ms,
        policy: Policy { keep_results_ms: line.keep_results_ms, group_concurrency: line.group_concurrency },
        has_undo_handler: line.undo_handler,
    }
}

fn journal_line(
    path: String,
    JournalSetup { retention, is_configured, history }: JournalSetup,
) -> line::Journal {
    let reader = |(name, position): (String, Position)| line::Reader { name, position: position.into() };
    line::Journal {
        path,
        max_age_ms: milliseconds(retention.max_age()),
        max_bytes: retention.max_bytes(),
        when_full: match retention.when_full() {
            WhenFull::DropOldest => line::WhenFull::DropOldest,
            WhenFull::Reject => line::WhenFull::Reject,
        },
        configured: is_configured,
        oldest: history.oldest.into(),
        dropped_age_ms: history.dropped_age_ms,
        readers: history.readers.into_iter().map(reader).collect(),
    }
}

fn journal_of(line: line::Journal) -> Result<JournalSetup, String> {
    let when_full = match line.when_full {
        line::WhenFull::DropOldest => WhenFull::DropOldest,
        line::WhenFull::Reject => WhenFull::Reject,
    };
    let retention = Retention::new(Duration::from_millis(line.max_age_ms), line.max_bytes, when_full);
    let readers = Vec::from_iter(line.readers.into_iter().map(|it| (it.name, it.position.into())));
    let names = BTreeSet::from_iter(readers.iter().map(|(name, _)| name));
    let wrong = |error: JournalError| error.to_string().trim_start_matches("not done: ").to_owned();
    retention.check().map_err(wrong)?;
    if !names.iter().all(|name| is_valid_name(name)) {
        return Err(wrong(JournalError::InvalidName));
    }
    if names.len() < readers.len() || names.len() > READERS {
        return Err(format!("a journal can have up to {READERS} readers, and their names must differ"));
    }
    let history = History { oldest: line.oldest.into(), dropped_age_ms: line.dropped_age_ms, readers };
    Ok(JournalSetup { retention, is_configured: line.configured, history })
}

fn task_line(path: String, record: TaskRecord, origin: Option<Origin>) -> line::Task {
    let TaskRecord { task, extras, is_dead, attempts, returned, age_ms, tick, errors } = record;
    let error =
        |(age_ms, AttemptEnd { attempt, reason, text })| line::TaskError { attempt, reason, text, age_ms };
    line::Task {
        path,
        value: Form::Value.written(&task.value),
        key: task.key,
        rerun: extras.is_rerun,
        group: extras.group,
        headers: extras.headers,
        priority: task.priority,
        delay_ms: task.delay_ms,
        age_ms,
        tick,
        dead: is_dead,
        attempts,
        returned,
        errors: errors.into_iter().map(error).collect(),
        origin: origin.map(|Origin { queue, id }| format!("{queue:016x}:{}", id.0)),
        keep_result_ms: 0,
        progress: None,
        key_seed: None,
        steps: Vec::new(),
        undo: None,
    }
}

fn task_of(mut line: line::Task) -> Result<Record, String> {
    let worklog = take_worklog(&mut line)?.map(Box::new);
    let error =
        |line::TaskError { attempt, reason, text, age_ms }| (age_ms, AttemptEnd { attempt, reason, text });
    let value = Form::Value.read(line.value)?;
    let wrong = "`origin` is not in the format that `atomix export` writes; remove the field";
    let origin = line.origin.map(|text| origin_of(&text).ok_or(wrong)).transpose()?;
    let record = TaskRecord {
        task: NewTask { value, delay_ms: line.delay_ms, priority: line.priority, key: line.key },
        extras: Extras { group: line.group, headers: line.headers, is_rerun: line.rerun, keep_ms: 0 },
        is_dead: line.dead,
        attempts: line.attempts,
        returned: line.returned,
        age_ms: line.age_ms,
        tick: line.tick,
        errors: line.errors.into_iter().map(error).collect(),
    };
    Ok(Record::Queued(QueueRecord::Task(record), origin, worklog))
}

fn origin_of(text: &str) -> Option<Origin> {
    let (queue, id) = text.split_once(':')?;
    let queue = u64::from_str_radix(queue, 16).ok()?;
    Some(Origin { queue, id: Index(id.parse().ok()?) })
}
