//! The encoded entries of a table or of a legacy map, as a part of a transaction.

use std::collections::BTreeMap;
use std::mem::replace;

use atomix_resource::fencing::FencingToken;
use atomix_resource::transaction::{EffectId, Label, Read, Scope};
use atomix_resource::{Index, ResourceError, Rewrites, Transaction, TransactionError};
use bytes::Bytes;

use crate::legacy::map::{MapState, op};
use crate::map::MapError;
use crate::map::handle::backend::MapBackend;
use crate::map::table::op::{self as table, Entry, Page, Write};
use crate::map::table::{Span, Table, When};

/// What the effects of a transaction have done to a map so far.
#[derive(Clone, Default)]
pub(super) struct Overlay {
    pub(super) is_cleared: bool,
    /// The last value of each key since then. `None`: the key was removed.
    pub(super) writes: BTreeMap<Bytes, Option<Bytes>>,
}

impl Overlay {
    /// Returns what a key holds. `None` if the effects have not changed it.
    pub(super) fn get(&self, key: &Bytes) -> Option<Option<Bytes>> {
        self.writes.get(key).cloned().or(self.is_cleared.then_some(None))
    }
}

/// The effects of a transaction on a map. Each key has one write at most, so a version names one value.
#[derive(Default)]
struct Effects {
    overlay: Overlay,
    /// The write of each key, and whether it keeps a deadline.
    writes: BTreeMap<Bytes, (EffectId, Write, bool)>,
}

/// Returns one write that does what two do. The flags tell whether a write keeps a deadline.
fn merged((first, first_keeps): (Write, bool), (second, second_keeps): (Write, bool)) -> (Write, bool) {
    let leaves_deadline = second.value.is_some() && (second_keeps || second.when == When::Absent);
    match (leaves_deadline, &first.value) {
        (false, _) => (second, second_keeps),
        (true, Some(_)) => (Write { value: second.value, ..first }, first_keeps),
        (true, None) => (Write { when: When::Always, ..second }, false),
    }
}

#[derive(Clone, Debug)]
pub(super) enum Backend<'a> {
    Table(Scope<'a, Table>),
    /// With the map's path.
    Legacy(Scope<'a, MapState>, &'a str),
}

/// Evaluates an expression with the scope of either kind.
macro_rules! either {
    ($backend:expr, $scope:ident => $expression:expr) => {
        match $backend {
            Backend::Table($scope) => $expression,
            Backend::Legacy($scope, _) => $expression,
        }
    };
}

impl<'a> Backend<'a> {
    pub(super) fn new(map: &'a MapBackend, transaction: &'a Transaction) -> Self {
        match map {
            MapBackend::Table(table) => Backend::Table(table.within(transaction)),
            MapBackend::Legacy(map) => Backend::Legacy(map.within(transaction), map.path()),
        }
    }

    /// Names a part. The keys of a legacy map can't be shown without their type.
    pub(super) fn label(&self, method: &'static str, key: &Bytes) -> Label {
        match self {
            Backend::Table(_) => Label::with_key(method, key.clone()),
            Backend::Legacy(..) => method.into(),
        }
    }

    pub(super) fn fail(&self, label: impl Into<Label>, error: ResourceError) -> TransactionError {
        either!(self, scope => scope.fail(label, error))
    }

    /// See [`Scope::rewrites`]. Returns `None` for a legacy map, whose values have no field names.
    pub(super) fn rewrites(&self) -> Option<Rewrites> {
        match self {
            Backend::Table(scope) => Some(scope.rewrites()),
            Backend::Legacy(..) => None,
        }
    }

    pub(super) fn overlay<T>(&self, access: impl FnOnce(&Overlay) -> T) -> T {
        self.effects(|effects| access(&effects.overlay))
    }

    fn effects<T>(&self, access: impl FnOnce(&mut Effects) -> T) -> T {
        either!(self, scope => scope.local(access))
    }

    pub(super) fn get(&self, method: &'static str, key: Bytes) -> Read<Option<Entry>> {
        let label = self.label(method, &key);
        match self {
            Backend::Table(scope) => scope.read_before(label, &table::Get { key }),
            Backend::Legacy(scope, _) => scope.read_before(label, &op::Get { key }),
        }
    }

    pub(super) fn contains(&self, method: &'static str, key: Bytes) -> Read<bool> {
        let label = self.label(method, &key);
        match self {
            Backend::Table(scope) => scope.read_before(label, &table::Contains { key }),
            Backend::Legacy(scope, _) => scope.read_before(label, &op::ContainsKey { key }),
        }
    }

    pub(super) fn len(&self) -> Read<u64> {
        match self {
            Backend::Table(scope) => scope.read_before("len", &table::Len {}),
            Backend::Legacy(scope, _) => scope.read_before("len", &op::Len),
        }
    }

    /// Reads the entries of a range behind `last`, as many as one reply holds.
    pub(super) fn page(
        &self,
        method: &'static str,
        span: &Span,
        last: Option<&Bytes>,
    ) -> Result<Read<Page>, TransactionError> {
        match self {
            Backend::Table(scope) => {
                let span = last.map_or_else(|| span.clone(), |last| span.beyond(last, false));
                Ok(scope.read_before(method, &table::Range { span, is_backwards: false, limit: u64::MAX }))
            }
            Backend::Legacy(_, path) if *span != Span::default() => Err(self.fail(method, unsupported(path))),
            Backend::Legacy(scope, _) => Ok(scope.read_before(method, &op::Entries { after: last.cloned() })),
        }
    }

    pub(super) fn require_presence(&self, method: &'static str, key: Bytes, is_present: bool) {
        let label = self.label(method, &key);
        match self {
            Backend::Table(scope) => scope.require(label, &table::Contains { key }, &is_present),
            Backend::Legacy(scope, _) => scope.require(label, &op::ContainsKey { key }, &is_present),
        }
    }

    pub(super) fn require_version(&self, key: Bytes, version: Index) {
        let label = self.label("require_version", &key);
        match self {
            Backend::Table(scope) => scope.require_version(label, &table::Get { key }, version),
            Backend::Legacy(scope, _) => scope.require_version(label, &op::Get { key }, version),
        }
    }

    pub(super) fn require_value(&self, key: Bytes, value: Bytes, reencode: fn(&[u8]) -> Option<Bytes>) {
        let label = self.label("require_value", &key);
        match self {
            Backend::Table(scope) => scope.require_value(label, &table::Get { key }, value, reencode),
            // Postcard has only one form of a value.
            Backend::Legacy(scope, _) => scope.require_value(label, &op::Get { key }, value, |_| None),
        }
    }

    /// Sets or removes a key. The write's condition is `Always`, or `Absent` for a key that holds nothing.
    pub(super) fn write(
        &self,
        method: &'static str,
        fence: Option<FencingToken>,
        write: Write,
        keeps_deadline: bool,
    ) {
        let (write, keeps_deadline) = match self.effects(|effects| effects.writes.remove(&write.key)) {
            Some((id, first, first_keeps)) => {
                either!(self, scope => scope.withdraw(id));
                merged((first, first_keeps), (write, keeps_deadline))
            }
            None => (write, keeps_deadline),
        };
        let Write { key, value, when, keep_ms } = write.clone();
        let label = self.label(method, &key);
        let id = match (self, value) {
            (Backend::Table(scope), value) if keeps_deadline && when != When::Absent => {
                scope.try_write(label, fence, table::WriteKeeping { key, value, when, keep_ms })
            }
            (Backend::Table(scope), value) => {
                scope.try_write(label, fence, Write { key, value, when, keep_ms })
            }
            (Backend::Legacy(_, path), _) if keep_ms.is_some() => {
                return drop(self.fail(label, unsupported(path)));
            }
            (Backend::Legacy(scope, _), Some(value)) => scope.try_write(label, fence, op::Put { key, value }),
            (Backend::Legacy(scope, _), None) => scope.write(label, fence, op::Remove { key }),
        };
        self.effects(|effects| {
            effects.overlay.writes.insert(write.key.clone(), write.value.clone());
            effects.writes.insert(write.key.clone(), (id, write, keeps_deadline));
        });
    }

    pub(super) fn clear(&self, fence: Option<FencingToken>) {
        if let Some(rewrites) = self.rewrites() {
            rewrites.note_clear();
        }
        let overlay = Overlay { is_cleared: true, writes: BTreeMap::new() };
        let earlier = self.effects(|effects| replace(effects, Effects { overlay, writes: BTreeMap::new() }));
        for (id, ..) in earlier.writes.into_values() {
            either!(self, scope => scope.withdraw(id));
        }
        match self {
            Backend::Table(scope) => scope.write("clear", fence, table::Clear {}),
            Backend::Legacy(scope, _) => scope.write("clear", fence, op::Clear),
        };
    }
}

fn unsupported(path: &str) -> ResourceError {
    ResourceError::with_effect_of(&MapError::EarlierMap(path.into()))
}
