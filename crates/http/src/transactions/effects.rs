//! The operations in a transaction's `then` list.

use std::time::Duration;

use atomix::collections::queue::op::NAME_BYTES;
use atomix::collections::queue::{Dropped, Submitted, TaskOptions};
use atomix::messaging::journal::Position;
use atomix::resource::encoding::{Any, encode_value};
use atomix::{Deferred, Index, Transaction, TransactionError};
use bytes::Bytes;

use super::answer::{Answer, integer};
use super::fields::{Fields, Parsed};
use super::handles::{Handles, Kind};
use super::plan::{Operation, op};

type Ttl = Option<Duration>;

/// When a set's value or a multimap's pair expires after it is added.
#[derive(Clone, Copy)]
pub(super) enum Lifetime {
    /// A new one never expires, and an existing one keeps its expiration time.
    Unchanged,
    /// Only a new one gets this TTL.
    IfNew(Duration),
    /// Even an existing one gets this TTL.
    Renewed(Duration),
}

fn lifetime(part: &Fields<'_>) -> Parsed<Lifetime> {
    match (part.ttl()?, part.optional("renew", Fields::flag)? == Some(true)) {
        (None, false) => Ok(Lifetime::Unchanged),
        (None, true) => Err("\"renew\" can only be used together with \"ttl\"".into()),
        (Some(ttl), false) => Ok(Lifetime::IfNew(ttl)),
        (Some(ttl), true) => Ok(Lifetime::Renewed(ttl)),
    }
}

/// When a map entry or a value expires after a write.
#[derive(Clone, Copy)]
pub(super) struct Expiry {
    ttl: Ttl,
    /// Whether an existing one keeps its expiration time, in which case `ttl` only applies to a new one.
    keeps_ttl: bool,
}

fn expiry(part: &Fields<'_>) -> Parsed<Expiry> {
    Ok(Expiry { ttl: part.ttl()?, keeps_ttl: part.optional("keep_ttl", Fields::flag)? == Some(true) })
}

/// A function that returns an effect's result once the transaction has committed.
pub(super) type DeferredAnswer = Box<dyn Fn() -> Result<Answer, TransactionError> + Send + Sync>;

pub(super) enum Effect {
    MapPut(Any, Any, Expiry),
    MapRemove(Any),
    MapClear,
    SetAdd(Any, Lifetime),
    SetRemove(Any),
    SetClear,
    MultiMapPut(Any, Any, Lifetime),
    MultiMapRemove(Any, Any),
    MultiMapClear,
    ValueSet(Any, Expiry),
    ValueClear,
    LongSet(i64),
    LongAdd(i64),
    QueuePush(Any),
    QueuePop,
    Publish(Any),
    Append(Any),
    Advance(String, Position, Position),
    Trim(Position),
    Submit(Any, TaskOptions),
    CancelById(Index),
    CancelByKey(String),
    AbortById(Index),
    AbortByKey(String),
    Discard(Index),
    TaskDone(Index, Option<Result<Bytes, Dropped>>),
    StepDone(Index, String, Bytes),
}

use Effect::*;

pub(super) const EFFECTS: &[Operation<Effect>] = &[
    op("map put", Kind::Map, &["key", "value", "ttl", "keep_ttl"], |part| {
        Ok(MapPut(part.key()?, part.value()?, expiry(part)?))
    }),
    op("map remove", Kind::Map, &["key"], |part| part.key().map(MapRemove)),
    op("map clear", Kind::Map, &[], |_| Ok(MapClear)),
    op("set add", Kind::Set, &["value", "ttl", "renew"], |part| Ok(SetAdd(part.value()?, lifetime(part)?))),
    op("set remove", Kind::Set, &["value"], |part| part.value().map(SetRemove)),
    op("set clear", Kind::Set, &[], |_| Ok(SetClear)),
    op("multimap put", Kind::MultiMap, &["key", "value", "ttl", "renew"], |part| {
        Ok(MultiMapPut(part.key()?, part.value()?, lifetime(part)?))
    }),
    op("multimap remove", Kind::MultiMap, &["key", "value"], |part| {
        Ok(MultiMapRemove(part.key()?, part.value()?))
    }),
    op("multimap clear", Kind::MultiMap, &[], |_| Ok(MultiMapClear)),
    op("value set", Kind::Value, &["value", "ttl", "keep_ttl"], |part| {
        Ok(ValueSet(part.value()?, expiry(part)?))
    }),
    op("value clear", Kind::Value, &[], |_| Ok(ValueClear)),
    op("long set", Kind::Long, &["value"], |part| part.number().map(LongSet)),
    op("long add", Kind::Long, &["value"], |part| part.number().map(LongAdd)),
    op("queue push", Kind::Queue, &["value"], |part| part.value().map(QueuePush)),
    op("queue pop", Kind::Queue, &[], |_| Ok(QueuePop)),
    op("topic publish", Kind::Topic, &["value"], |part| part.value().map(Publish)),
    op("journal append", Kind::Journal, &["value"], |part| part.value().map(Append)),
    op("journal advance", Kind::Journal, &["reader", "from", "to"], |part| {
        Ok(Advance(part.text("reader")?.into(), part.position("from")?, part.position("to")?))
    }),
    op("journal trim", Kind::Journal, &["through"], |part| part.position("through").map(Trim)),
    op(
        "tasks submit",
        Kind::Tasks,
        &["value", "delay", "priority", "key", "rerun", "group", "headers", "keep_result"],
        submit,
    ),
    op("tasks cancel", Kind::Tasks, &["id", "key"], |part| chosen(part, CancelById, CancelByKey)),
    op("tasks abort", Kind::Tasks, &["id", "key"], |part| chosen(part, AbortById, AbortByKey)),
    op("tasks discard", Kind::Tasks, &["id"], |part| part.index("id").map(Discard)),
    op("tasks done", Kind::TakenTasks, &["token", "result", "dropped"], done),
    op("tasks step", Kind::Tasks, &["token", "name", "value"], |part| {
        let output = encode_value(&part.value()?).map_err(|error| format!("\"value\": {error}"))?;
        Ok(StepDone(part.index("token")?, part.text("name")?.into(), output))
    }),
];

fn submit(part: &Fields<'_>) -> Parsed<Effect> {
    let delay = part.optional("delay", Fields::duration)?;
    let priority = part.optional("priority", |part, name| part.integer(name, i8::MIN..=i8::MAX))?;
    let mut options = TaskOptions::new().delay(delay.unwrap_or_default()).priority(priority.unwrap_or(0));
    if part.has("key") {
        options = options.key(key_of_task(part)?);
    }
    if part.optional("rerun", Fields::flag)? == Some(true) {
        if !part.has("key") {
            return Err("\"rerun\" can only be used together with \"key\"".into());
        }
        options = options.rerun();
    }
    if let Some(group) = part.optional("group", Fields::text)? {
        options = options.group(task_key(group).map_err(|problem| format!("\"group\": {problem}"))?);
    }
    for (name, value) in part.optional("headers", Fields::texts)?.unwrap_or_default() {
        options = options.header(name, value);
    }
    match part.optional("keep_result", Fields::duration)? {
        Some(Duration::ZERO) => return Err("\"keep_result\" can't be zero: leave it out instead".into()),
        Some(time) => options = options.keep_result(time),
        None => {}
    }
    Ok(Submit(part.value()?, options))
}

fn done(part: &Fields<'_>) -> Parsed<Effect> {
    let result = match (part.optional("result", Fields::get)?, part.optional("dropped", Fields::text)?) {
        (None, None) => None,
        (Some(result), None) => Some(encode_value(result).map_err(|_| Dropped::Unencodable)),
        (None, Some("too-large")) => Some(Err(Dropped::TooLarge)),
        (None, Some("unencodable")) => Some(Err(Dropped::Unencodable)),
        _ => {
            return Err(
                "\"dropped\" replaces \"result\", and must be \"too-large\" or \"unencodable\"".into()
            );
        }
    };
    Ok(TaskDone(part.index("token")?, result))
}

/// Parses an operation on a task that is identified by its ID or its key.
fn chosen(part: &Fields<'_>, by_id: fn(Index) -> Effect, by_key: fn(String) -> Effect) -> Parsed<Effect> {
    match (part.has("id"), part.has("key")) {
        (true, false) => part.index("id").map(by_id),
        (false, true) => key_of_task(part).map(by_key),
        _ => Err("identify the task with either \"id\" or \"key\", but not both".into()),
    }
}

/// Validates a task's key or group name.
///
/// # Errors
/// Returns a message if `text` is empty or too long.
pub fn task_key(text: &str) -> Result<String, String> {
    match text.len() {
        // An empty key usually comes from an unset script variable, and would give all tasks the same key.
        0 => Err("it is empty".into()),
        1..=NAME_BYTES => Ok(text.into()),
        _ => Err(format!("a key or group name can't be longer than {NAME_BYTES} bytes")),
    }
}

fn key_of_task(part: &Fields<'_>) -> Parsed<String> {
    task_key(part.text("key")?).map_err(|problem| format!("\"key\": {problem}"))
}

impl Effect {
    /// Adds this write to `txn` as exactly one part, so that `Plan::place_of` can trace an error back to it.
    pub(super) fn add(&self, handles: &Handles, path: &str, txn: &Transaction) -> DeferredAnswer {
        let map = || handles.maps[path].within(txn);
        let set = || handles.sets[path].within(txn);
        let multimap = || &handles.multimaps[path];
        let variable = || handles.values[path].within(txn);
        let long = || handles.longs[path].within(txn);
        let queue = || handles.queues[path].within(txn);
        let journal = || &handles.journals[path];
        let tasks = || handles.tasks[path].within(txn);
        match self {
            MapPut(key, value, Expiry { ttl, keeps_ttl }) => {
                let map = &handles.maps[path];
                let map = ttl.map_or_else(|| map.clone(), |ttl| map.with_ttl(ttl));
                (if *keeps_ttl { map.keeping_ttl() } else { map }).within(txn).put(key, value);
            }
            MapRemove(key) => _ = map().remove(key),
            MapClear => _ = map().clear(),
            SetAdd(value, Lifetime::Unchanged) => _ = set().add(value),
            SetAdd(value, Lifetime::IfNew(ttl)) => {
                _ = handles.sets[path].with_ttl(*ttl).within(txn).add(value)
            }
            SetAdd(value, Lifetime::Renewed(ttl)) => _ = set().add_for(value, *ttl),
            SetRemove(value) => _ = set().remove(value),
            SetClear => _ = set().clear(),
            MultiMapPut(key, value, Lifetime::Unchanged) => _ = multimap().within(txn).put(key, value),
            MultiMapPut(key, value, Lifetime::IfNew(ttl)) => {
                _ = multimap().with_ttl(*ttl).within(txn).put(key, value)
            }
            MultiMapPut(key, value, Lifetime::Renewed(ttl)) => {
                _ = multimap().within(txn).put_for(key, value, *ttl)
            }
            MultiMapRemove(key, value) => _ = multimap().within(txn).remove(key, value),
            MultiMapClear => _ = multimap().within(txn).clear(),
            ValueSet(value, Expiry { ttl, keeps_ttl }) => {
                let variable = &handles.values[path];
                let variable = ttl.map_or_else(|| variable.clone(), |ttl| variable.with_ttl(ttl));
                (if *keeps_ttl { variable.keeping_ttl() } else { variable }).within(txn).set(value);
            }
            ValueClear => _ = variable().clear(),
            LongSet(number) => _ = long().set(*number),
            QueuePush(item) => _ = queue().push(item),
            Advance(name, from, to) => _ = journal().existing_reader(name).within(txn).advance(*from, *to),
            TaskDone(token, None) => tasks().done_for_caller(*token),
            TaskDone(token, Some(result)) => tasks().done_with_for_caller(*token, result.clone()),
            StepDone(token, name, output) => tasks().finish_step_for_caller(*token, name, output.clone()),
            LongAdd(delta) => return later(long().add(*delta), |sum| Answer::value(integer(sum))),
            QueuePop => return later(queue().pop(), Answer::item),
            Publish(message) => return later(handles.topics[path].within(txn).publish(message), published),
            Append(item) => return later(journal().within(txn).append(item), appended),
            Trim(through) => return later(journal().within(txn).trim(*through), trimmed),
            Submit(task, options) => return later(tasks().submit_with(task, options.clone()), submitted),
            CancelById(id) => return later(tasks().cancel(*id), cancelled),
            CancelByKey(key) => return later(tasks().cancel_by_key(key), cancelled),
            AbortById(id) => return later(tasks().abort(*id), cancelled),
            AbortByKey(key) => return later(tasks().abort_by_key(key), cancelled),
            Discard(id) => return later(tasks().discard(*id), cancelled),
        }
        Box::new(|| Ok(Answer::Nothing))
    }
}

fn later<T: 'static>(result: Deferred<T>, answer: fn(T) -> Answer) -> DeferredAnswer {
    Box::new(move || result.get().map(answer))
}

fn published(subscriptions: u64) -> Answer {
    Answer::One(vec![("subscriptions", integer(subscriptions))])
}

fn appended(position: Position) -> Answer {
    Answer::One(vec![("position", Any::Text(position.to_string()))])
}

fn trimmed(items: u64) -> Answer {
    Answer::One(vec![("dropped", integer(items))])
}

fn submitted(task: Submitted) -> Answer {
    Answer::One(vec![
        ("id", crate::json::TaskNumber(task.id.0).to_json()),
        ("added", Any::Bool(task.is_new)),
        ("id_text", Any::Text(task.id.0.to_string())),
    ])
}

fn cancelled(is_removed: bool) -> Answer {
    Answer::One(vec![("removed", Any::Bool(is_removed))])
}
