//! Gives the busy senders of one caller's requests their own clients.
//!
//! Requests normally use a shared client, whose session shows the gateway's address. A *dedicated* client
//! reports the process or address that it acts for, so that operators can see it in the session list and the
//! audit log.

use std::collections::HashMap;
use std::sync::Arc;

use atomix::guests::OnDemand;
use parking_lot::Mutex;

use super::{Client, Source};

/// An address that sends this many requests between two cleanup sweeps counts as busy, and can get a
/// dedicated client.
const BUSY_ADDRESS: u32 = 50;
/// The same threshold for a process. It is lower, because many processes can share an address.
const BUSY_PROCESS: u32 = 10;
/// The maximum number of dedicated clients in one `Sources`.
const OWN_CLIENTS: usize = 8;
/// The maximum number of sources whose requests are counted between two sweeps.
const MAX_COUNTED_SOURCES: usize = 4_096;
/// A dedicated client is dropped after this many cleanup sweeps in which its source was neither busy nor
/// performed an audited operation.
const QUIET_SWEEPS: u32 = 30;

pub(super) type OwnClient = Arc<OnDemand<Client>>;

#[derive(Default)]
pub(super) struct Sources(Mutex<Tables>);

#[derive(Default)]
struct Tables {
    /// The number of requests from each source since the last sweep.
    requests: HashMap<Source, u32>,
    slots: HashMap<Source, Slot>,
}

/// The place for one source's dedicated client.
struct Slot {
    client: OwnClient,
    /// The number of cleanup sweeps since `reserve` was last called for the source.
    quiet_sweeps: u32,
    /// The number of requests from the source between the last two sweeps.
    earlier_requests: u32,
}

impl Tables {
    fn reserve(&mut self, source: &Source) -> Option<OwnClient> {
        if self.slots.len() >= OWN_CLIENTS && !self.slots.contains_key(source) {
            return None;
        }
        let new = || Slot { client: new_client(), quiet_sweeps: 0, earlier_requests: 0 };
        let slot = self.slots.entry(source.clone()).or_insert_with(new);
        slot.quiet_sweeps = 0;
        Some(slot.client.clone())
    }

    /// If all slots are taken, frees that of the least busy source for one that has sent `requests`. The
    /// newcomer must be more than twice as busy, so that similar sources don't keep replacing each other.
    fn make_room(&mut self, requests: u32) {
        let load = |source, slot: &Slot| slot.earlier_requests.max(*self.requests.get(source).unwrap_or(&0));
        let loads = self.slots.iter().map(|(source, slot)| (load(source, slot), source));
        if self.slots.len() >= OWN_CLIENTS
            && let Some((load, source)) = loads.min_by_key(|(load, _)| *load)
            && load.saturating_mul(2) < requests
        {
            self.slots.remove(&source.clone());
        }
    }
}

impl Sources {
    /// Counts a request from `source`. If that makes the source busy, returns the slot in which its dedicated
    /// client should be connected.
    pub(super) fn count(&self, source: &Source) -> Option<OwnClient> {
        let tables = &mut *self.0.lock();
        if tables.requests.len() >= MAX_COUNTED_SOURCES && !tables.requests.contains_key(source) {
            return None;
        }
        let count = tables.requests.entry(source.clone()).or_default();
        *count += 1;
        let (count, busy) = (*count, if source.is_process() { BUSY_PROCESS } else { BUSY_ADDRESS });
        if !count.is_multiple_of(busy) {
            return None;
        }
        if !tables.slots.contains_key(source) {
            tables.make_room(count);
        } else if count > busy {
            // If connecting fails, don't try again until after the next sweep.
            return None;
        }
        tables.reserve(source)
    }

    pub(super) fn has_slot(&self, source: &Source) -> bool {
        self.0.lock().slots.contains_key(source)
    }

    /// Returns the dedicated client of a source, or else that of its address, if its session hasn't ended.
    pub(super) fn present(&self, source: &Source) -> Option<Arc<Client>> {
        let slots = &self.0.lock().slots;
        let present = |source: &Source| slots.get(source)?.client.present();
        present(source).or_else(|| present(&source.address()?))
    }

    /// Returns the slot for a source's dedicated client, or `None` if other sources use all the slots.
    pub(super) fn reserve(&self, source: &Source) -> Option<OwnClient> {
        self.0.lock().reserve(source)
    }

    /// Resets the request counts, drops the clients that are no longer needed, and returns the remaining
    /// ones.
    pub(super) fn sweep(&self) -> Vec<OwnClient> {
        let Tables { requests, slots } = &mut *self.0.lock();
        slots.retain(|source, slot| {
            slot.earlier_requests = requests.get(source).copied().unwrap_or(0);
            slot.quiet_sweeps += 1;
            slot.quiet_sweeps <= QUIET_SWEEPS
        });
        requests.clear();
        slots.values().map(|slot| slot.client.clone()).collect()
    }
}

pub(super) fn new_client() -> OwnClient {
    Arc::new(OnDemand::new(Client::has_ended))
}
