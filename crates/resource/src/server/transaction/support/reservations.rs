//! Reservations for transaction closures that keep conflicting.
//!
//! A closure reserves the keys that it reads. Other closures check for reservations before they commit, and
//! wait if they would write a reserved key.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix_protocol::{ClusterTime, ResourceId, SessionId};
use atomix_session::QueryContext;

use crate::server::registry::Registry;
use crate::server::registry::machine::Kind;
use crate::state::footprint::{Keys, KeysWritten};
use crate::wire::transaction::EncodedOperation;
use crate::wire::transaction::support::{Id, MAX_RESERVATION};

const MAX_RESERVATIONS: usize = 64;
/// The maximum number of key pairs to compare for one resource. Beyond that, the keys are assumed to overlap.
const MAX_COMPARISONS: usize = 10_000;

/// The keys that a group of operations reads or writes, by resource.
type Footprint = BTreeMap<ResourceId, Vec<Keys>>;

#[derive(Default)]
pub(super) struct Reservations(BTreeMap<(SessionId, Id), Reservation>);

struct Reservation {
    until: ClusterTime,
    reads: Footprint,
}

impl Reservations {
    pub(super) fn expire(&mut self, now: ClusterTime) {
        self.0.retain(|_, reservation| now < reservation.until);
    }

    pub(super) fn resources(&self) -> impl Iterator<Item = ResourceId> {
        self.0.values().flat_map(|reservation| reservation.reads.keys().copied())
    }

    /// Takes or renews a reservation. Returns `false` if it overlaps another one, or if there are too many.
    pub(super) fn take(
        &mut self,
        registry: &Registry,
        cx: &QueryContext<'_>,
        id: Id,
        reads: &[EncodedOperation],
        hold_ms: u32,
    ) -> bool {
        self.end(cx.session, id);
        let reads = footprint(registry, cx.session, reads, |kind, EncodedOperation { operation, body }| {
            Some((kind.keys_read)(operation.number, body, None).map_or(Keys::ALL, |read| read.keys))
        });
        if self.0.len() >= MAX_RESERVATIONS || self.overlap(&reads) {
            return false;
        }
        let until = cx.time.plus(MAX_RESERVATION.min(Duration::from_millis(hold_ms.into())));
        self.0.insert((cx.session, id), Reservation { until, reads });
        true
    }

    /// Returns whether these commands leave all reserved keys unchanged.
    pub(super) fn allow(
        &self,
        registry: &Registry,
        session: SessionId,
        commands: &[EncodedOperation],
    ) -> bool {
        let writes =
            footprint(registry, session, commands, |kind, EncodedOperation { operation, body }| match (kind
                .keys_written)(
                operation.number,
                body,
            ) {
                KeysWritten::Nothing => None,
                KeysWritten::Sets(keys, _) | KeysWritten::Removes(keys, _) => Some(keys),
                KeysWritten::Stores(_) | KeysWritten::Unknown => Some(Keys::ALL),
            });
        !self.overlap(&writes)
    }

    pub(super) fn end(&mut self, session: SessionId, id: Id) {
        self.0.remove(&(session, id));
    }

    fn overlap(&self, wanted: &Footprint) -> bool {
        let mut shared = self.0.values().flat_map(|reservation| &reservation.reads);
        shared.any(|(resource, held)| {
            wanted.get(resource).is_some_and(|wanted| {
                held.len() * wanted.len() > MAX_COMPARISONS
                    || held.iter().any(|held| wanted.iter().any(|wanted| held.overlap(wanted)))
            })
        })
    }
}

fn footprint(
    registry: &Registry,
    session: SessionId,
    calls: &[EncodedOperation],
    keys_of: impl Fn(&Kind, &EncodedOperation) -> Option<Keys>,
) -> Footprint {
    let mut footprint = Footprint::new();
    for call in calls {
        if let Some(resource) = registry.state.instance_of(session, call.operation.instance)
            && let Some(kind) = registry.slot_of(session, call).and_then(|slot| registry.kinds.get(slot.kind))
            && let Some(keys) = keys_of(kind, call)
        {
            footprint.entry(resource).or_default().push(keys);
        }
    }
    footprint
}
