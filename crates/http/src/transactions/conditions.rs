//! The operations in a transaction's `if` list.

use atomix::resource::encoding::Any;
use atomix::{FencingToken, Index, Transaction, Version};

use super::compared::Compared;
use super::handles::{Handles, Kind};
use super::plan::{Operation, op};

pub(super) enum Condition {
    MapPresent(Any),
    MapAbsent(Any),
    MapEquals(Any, Compared),
    MapVersion(Any, Version),
    SetPresent(Any),
    SetAbsent(Any),
    MultiMapPresent(Any, Any),
    MultiMapAbsent(Any, Any),
    ValueAbsent,
    ValueEquals(Compared),
    ValueVersion(Version),
    LongEquals(i64),
    Held(Index),
}

use Condition::*;

pub(super) const CONDITIONS: &[Operation<Condition>] = &[
    op("map present", Kind::Map, &["key"], |part| part.key().map(MapPresent)),
    op("map absent", Kind::Map, &["key"], |part| part.key().map(MapAbsent)),
    op("map equals", Kind::ComparedMap, &["key", "value"], |part| {
        Ok(MapEquals(part.key()?, part.value()?.into()))
    }),
    op("map version", Kind::Map, &["key", "version"], |part| Ok(MapVersion(part.key()?, part.version()?))),
    op("set present", Kind::Set, &["value"], |part| part.value().map(SetPresent)),
    op("set absent", Kind::Set, &["value"], |part| part.value().map(SetAbsent)),
    op("multimap present", Kind::MultiMap, &["key", "value"], |part| {
        Ok(MultiMapPresent(part.key()?, part.value()?))
    }),
    op("multimap absent", Kind::MultiMap, &["key", "value"], |part| {
        Ok(MultiMapAbsent(part.key()?, part.value()?))
    }),
    op("value absent", Kind::Value, &[], |_| Ok(ValueAbsent)),
    op("value equals", Kind::ComparedValue, &["value"], |part| Ok(ValueEquals(part.value()?.into()))),
    op("value version", Kind::Value, &["version"], |part| part.version().map(ValueVersion)),
    op("long equals", Kind::Long, &["value"], |part| part.number().map(LongEquals)),
    op("lock held", Kind::LockGrants, &["token"], |part| part.index("token").map(Held)),
    op("election held", Kind::ElectionGrants, &["token"], |part| part.index("token").map(Held)),
    op("shards held", Kind::ShardGrants, &["token"], |part| part.index("token").map(Held)),
    op("tasks held", Kind::TaskGrants, &["token"], |part| part.index("token").map(Held)),
];

impl Condition {
    /// Adds this condition to `txn` as exactly one part, so that `Plan::place_of` can trace an error back to
    /// it.
    pub(super) fn add(&self, handles: &Handles, path: &str, txn: &Transaction) {
        let map = || handles.maps[path].within(txn);
        let set = || handles.sets[path].within(txn);
        let multimap = || handles.multimaps[path].within(txn);
        let variable = || handles.values[path].within(txn);
        match self {
            MapPresent(key) => _ = map().require_present(key),
            MapAbsent(key) => _ = map().require_absent(key),
            MapEquals(key, value) => _ = handles.compared_maps[path].within(txn).require_value(key, value),
            MapVersion(key, version) => _ = map().require_version(key, *version),
            SetPresent(value) => _ = set().require_present(value),
            SetAbsent(value) => _ = set().require_absent(value),
            MultiMapPresent(key, value) => _ = multimap().require_present(key, value),
            MultiMapAbsent(key, value) => _ = multimap().require_absent(key, value),
            ValueAbsent => _ = variable().require_absent(),
            ValueEquals(value) => _ = handles.compared_values[path].within(txn).require_value(value),
            ValueVersion(version) => _ = variable().require_version(*version),
            LongEquals(number) => _ = handles.longs[path].within(txn).require_value(*number),
            Held(token) => _ = txn.require_held(&FencingToken { token: *token, ..handles.grants[path] }),
        }
    }
}
