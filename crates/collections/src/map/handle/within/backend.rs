//! Adds a map's reads, conditions and writes to a transaction, for both tables and legacy maps.
//!
//! This module works with encoded keys and values. It also tracks the transaction's pending writes, so that
//! reads can see them and so that repeated writes to a key can be merged.

use std::collections::BTreeMap;
use std::mem::replace;

use atomix_resource::fencing::FencingToken;
use atomix_resource::transaction::{EffectId, Label, Read, Scope};
use atomix_resource::{Index, Reason, ResourceError, Rewrites, Transaction, TransactionError};
use bytes::Bytes;

use crate::legacy::map::{MapState, op};
use crate::map::MapError;
use crate::map::handle::backend::MapBackend;
use crate::map::table::op::{self as table, Entry, Page, Write};
use crate::map::table::{Span, Table, When};

/// The changes that a transaction's pending writes make to a map.
#[derive(Clone, Default)]
pub(super) struct Overlay {
    pub(super) is_cleared: bool,
    /// The latest value that the transaction wrote to each key, or `None` if it removed the key. Calling
    /// `clear` in the transaction discards these writes.
    pub(super) writes: BTreeMap<Bytes, Option<Bytes>>,
}

impl Overlay {
    /// Returns a key's pending value, or `Some(None)` if the transaction removes the key. Returns `None` if
    /// the transaction doesn't affect the key.
    pub(super) fn get(&self, key: &Bytes) -> Option<Option<Bytes>> {
        self.writes.get(key).cloned().or(self.is_cleared.then_some(None))
    }
}

/// A transaction's pending writes to one map. All writes in a transaction get the same version, and a version
/// must identify a single value, so we keep at most one write per key.
#[derive(Default)]
struct Effects {
    overlay: Overlay,
    /// The pending write for each key. The tuple holds the write's ID in the transaction, the write itself,
    /// and whether it preserves the entry's deadline.
    writes: BTreeMap<Bytes, (EffectId, Write, bool)>,
}

/// Merges two consecutive writes to the same key into one equivalent write. The flag that accompanies each
/// write says whether it preserves an existing deadline.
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
    /// A table, and the function that labels a part with its key.
    Table(Scope<'a, Table>, fn(&'static str, Bytes) -> Label),
    /// A legacy map, and its path for error messages.
    Legacy(Scope<'a, MapState>, &'a str),
}

/// Evaluates an expression with the backend's `Scope`, whichever resource type it has.
macro_rules! either {
    ($backend:expr, $scope:ident => $expression:expr) => {
        match $backend {
            Backend::Table($scope, _) => $expression,
            Backend::Legacy($scope, _) => $expression,
        }
    };
}

impl<'a> Backend<'a> {
    pub(super) fn new(map: &'a MapBackend, transaction: &'a Transaction) -> Self {
        match map {
            MapBackend::Table(table) => Backend::Table(table.within(transaction), Label::with_key),
            MapBackend::Legacy(map) => Backend::Legacy(map.within(transaction), map.path()),
        }
    }

    /// Returns the label that identifies a read, condition or write in error messages. A legacy map's label
    /// omits the key, which can't be displayed without knowing its type.
    pub(super) fn label(&self, method: &'static str, key: &Bytes) -> Label {
        match self {
            Backend::Table(_, label) => label(method, key.clone()),
            Backend::Legacy(..) => method.into(),
        }
    }

    pub(super) fn fail(&self, label: impl Into<Label>, error: ResourceError) -> TransactionError {
        either!(self, scope => scope.fail(label, error))
    }

    /// See [`Scope::rewrites`]. Returns `None` for a legacy map, whose values have no field names.
    pub(super) fn rewrites(&self) -> Option<Rewrites> {
        match self {
            Backend::Table(scope, _) => Some(scope.rewrites()),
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
            Backend::Table(scope, _) => scope.read_before(label, &table::Get { key }),
            Backend::Legacy(scope, _) => scope.read_before(label, &op::Get { key }),
        }
    }

    pub(super) fn contains(&self, method: &'static str, key: Bytes) -> Read<bool> {
        let label = self.label(method, &key);
        match self {
            Backend::Table(scope, _) => scope.read_before(label, &table::Contains { key }),
            Backend::Legacy(scope, _) => scope.read_before(label, &op::ContainsKey { key }),
        }
    }

    pub(super) fn len(&self) -> Read<u64> {
        match self {
            Backend::Table(scope, _) => scope.read_before("len", &table::Len {}),
            Backend::Legacy(scope, _) => scope.read_before("len", &op::Len),
        }
    }

    /// Reads the page of `span` that follows the key `last`.
    pub(super) fn page(
        &self,
        method: &'static str,
        span: &Span,
        last: Option<&Bytes>,
    ) -> Result<Read<Page>, TransactionError> {
        match self {
            Backend::Table(scope, _) => {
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
            Backend::Table(scope, _) => scope.require(label, &table::Contains { key }, &is_present),
            Backend::Legacy(scope, _) => scope.require(label, &op::ContainsKey { key }, &is_present),
        }
    }

    pub(super) fn require_version(&self, key: Bytes, version: Index) {
        let label = self.label("require_version", &key);
        match self {
            Backend::Table(scope, _) => scope.require_version(label, &table::Get { key }, version),
            Backend::Legacy(scope, _) => scope.require_version(label, &op::Get { key }, version),
        }
    }

    pub(super) fn require_value(&self, key: Bytes, value: Bytes, reencode: fn(&[u8]) -> Option<Bytes>) {
        let label = self.label("require_value", &key);
        match self {
            Backend::Table(scope, _) => scope.require_value(label, &table::Get { key }, value, reencode),
            // Postcard has only one encoding of each value, so there is nothing to re-encode.
            Backend::Legacy(scope, _) => scope.require_value(label, &op::Get { key }, value, |_| None),
        }
    }

    /// Adds a write or removal to the transaction, merging it with any pending write to the same key.
    ///
    /// The condition must be `Always`, or `Absent` if the value is `()`, as in a set. In both cases, the key
    /// ends up with the given value, so the overlay can record it without knowing whether the condition
    /// holds.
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
            (Backend::Table(scope, _), value) if keeps_deadline && when != When::Absent => {
                let command = move |value| table::WriteKeeping { key: key.clone(), value, when, keep_ms };
                let id = scope.try_write(label, fence, command(value), refused);
                scope.rebuild_with(id, fence, move |value| command(Some(value)));
                id
            }
            (Backend::Table(scope, _), value) => {
                let command = move |value| Write { key: key.clone(), value, when, keep_ms };
                let id = scope.try_write(label, fence, command(value), refused);
                scope.rebuild_with(id, fence, move |value| command(Some(value)));
                id
            }
            (Backend::Legacy(_, path), _) if keep_ms.is_some() => {
                return drop(self.fail(label, unsupported(path)));
            }
            (Backend::Legacy(scope, _), Some(value)) => {
                scope.try_write(label, fence, op::Put { key, value }, refused)
            }
            (Backend::Legacy(scope, _), None) => scope.write(label, fence, op::Remove { key }),
        };
        self.effects(|effects| {
            effects.overlay.writes.insert(write.key.clone(), write.value.clone());
            effects.writes.insert(write.key.clone(), (id, write, keeps_deadline));
        });
    }

    pub(super) fn clear(&self, fence: Option<FencingToken>) {
        if let Some(rewrites) = self.rewrites() {
            rewrites.forget_all();
        }
        let overlay = Overlay { is_cleared: true, writes: BTreeMap::new() };
        let earlier = self.effects(|effects| replace(effects, Effects { overlay, writes: BTreeMap::new() }));
        for (id, ..) in earlier.writes.into_values() {
            either!(self, scope => scope.withdraw(id));
        }
        match self {
            Backend::Table(scope, _) => scope.write("clear", fence, table::Clear {}),
            Backend::Legacy(scope, _) => scope.write("clear", fence, op::Clear),
        };
    }
}

fn refused(refusal: table::MapRefusal) -> Reason {
    Reason::keeping(refusal.to_string(), MapError::Refused(refusal))
}

fn unsupported(path: &str) -> ResourceError {
    ResourceError::with_effect_of(&MapError::EarlierMap(path.into()))
}
