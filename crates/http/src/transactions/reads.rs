//! The operations in a transaction's `read` list.

use atomix::collections::map::Prefix;
use atomix::resource::encoding::Any;
use atomix::{Transaction, TransactionError, Versioned};
use futures_util::future::{BoxFuture, TryFutureExt};

use super::answer::{Answer, integer};
use super::fields::Fields;
use super::handles::{Handles, Kind};
use super::plan::{Operation, op};

pub(super) enum Read {
    MapGet(Any),
    MapList(Option<String>),
    SetContains(Any),
    SetList,
    MultiMapGet(Any),
    MultiMapContains(Any, Any),
    ValueGet,
    LongGet,
    QueuePeek,
    QueueLength,
}

use Read::*;

pub(super) const READS: &[Operation<Read>] = &[
    op("map get", Kind::Map, &["key"], |part| part.key().map(MapGet)),
    op("map list", Kind::Map, &["prefix"], |part| {
        Ok(MapList(part.optional("prefix", Fields::text)?.map(String::from)))
    }),
    op("set contains", Kind::Set, &["value"], |part| part.value().map(SetContains)),
    op("set list", Kind::Set, &[], |_| Ok(SetList)),
    op("multimap get", Kind::MultiMap, &["key"], |part| part.key().map(MultiMapGet)),
    op("multimap contains", Kind::MultiMap, &["key", "value"], |part| {
        Ok(MultiMapContains(part.key()?, part.value()?))
    }),
    op("value get", Kind::Value, &[], |_| Ok(ValueGet)),
    op("long get", Kind::Long, &[], |_| Ok(LongGet)),
    op("queue peek", Kind::Queue, &[], |_| Ok(QueuePeek)),
    op("queue length", Kind::Queue, &[], |_| Ok(QueueLength)),
];

impl Read {
    /// Returns `true` if the result may span several pages.
    pub(super) fn has_pages(&self) -> bool {
        matches!(self, MapList(_) | SetList | MultiMapGet(_))
    }

    /// Starts the read, which adds exactly one part to the transaction. The returned future adds another part
    /// for each additional page.
    pub(super) fn begin<'a>(
        &'a self,
        handles: &'a Handles,
        path: &str,
        txn: &'a Transaction,
    ) -> BoxFuture<'a, Result<Answer, TransactionError>> {
        let map = || handles.maps[path].within(txn);
        let set = || handles.sets[path].within(txn);
        let multimap = || handles.multimaps[path].within(txn);
        let queue = || handles.queues[path].within(txn);
        match self {
            MapGet(key) => Box::pin(map().get_versioned(key).map_ok(entry)),
            MapList(None) => Box::pin(map().entries().map_ok(pairs)),
            MapList(Some(prefix)) => Box::pin(map().range(Prefix(prefix)).map_ok(pairs)),
            SetContains(value) => Box::pin(set().contains(value).map_ok(Any::Bool).map_ok(Answer::value)),
            SetList => Box::pin(set().values().map_ok(values)),
            MultiMapGet(key) => Box::pin(multimap().get(key).map_ok(values)),
            MultiMapContains(key, value) => {
                Box::pin(multimap().contains(key, value).map_ok(Any::Bool).map_ok(Answer::value))
            }
            ValueGet => Box::pin(handles.values[path].within(txn).get_versioned().map_ok(entry)),
            LongGet => Box::pin(handles.longs[path].within(txn).get().map_ok(integer).map_ok(Answer::value)),
            QueuePeek => Box::pin(queue().peek().map_ok(Answer::item)),
            QueueLength => Box::pin(queue().len().map_ok(integer).map_ok(Answer::value)),
        }
    }
}

fn entry(entry: Option<Versioned<Any>>) -> Answer {
    let Some(Versioned { value, version }) = entry else { return Answer::Nothing };
    Answer::One(vec![("value", value), ("version", integer(version.index().0))])
}

fn pairs(pairs: Vec<(Any, Any)>) -> Answer {
    Answer::Many(pairs.into_iter().map(|(key, value)| vec![("key", key), ("value", value)]).collect())
}

fn values(values: Vec<Any>) -> Answer {
    Answer::Many(values.into_iter().map(|value| vec![("value", value)]).collect())
}
