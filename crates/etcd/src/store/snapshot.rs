//! Serializes the store for snapshots.
//!
//! A snapshot contains the entries as they were before the history starts (the *base*), followed by each
//! change, so every value is written only once. Loading replays the changes, which makes the current keys and
//! the history share their entries again.

use atomix::resource::ClusterTime;
use atomix::resource::parts::Deadlines;
use bytes::Bytes;
use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::keys::{Keys, Position};
use super::leases::Lease;
use super::state::{Due, Store};
use super::txn::{Entry, NO_LEASE, Span};

/// Everything in the store except the keys and their history.
#[derive(Serialize, Deserialize)]
struct Head {
    revision: i64,
    compacted: i64,
    kept_from: i64,
    /// The ID and the TTL in seconds of each lease.
    leases: Vec<(i64, i64)>,
    gateways: Vec<(u64, String)>,
    due: Deadlines<Due>,
    import: Option<u64>,
    opened: ClusterTime,
}

/// Serializes the entries that existed before the first change in the history.
struct Base<'a>(&'a Keys);

/// Serializes each change as its step number within its revision, followed by its entry.
struct Changes<'a>(&'a Keys);

impl Serialize for Base<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let all = Span::From(Bytes::new());
        // Every entry in memory belongs either to the base or to exactly one change.
        let length = self.0.usage().entries - self.0.history().0;
        write_list(serializer, length, self.0.at(&all, Position::FIRST).flatten())
    }
}

impl Serialize for Changes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (length, changes) = self.0.history();
        write_list(serializer, length, changes.map(|(position, change)| (position.step, &change.entry)))
    }
}

fn write_list<S: Serializer>(
    serializer: S,
    length: usize,
    mut items: impl Iterator<Item = impl Serialize>,
) -> Result<S::Ok, S::Error> {
    let mut list = serializer.serialize_seq(Some(length))?;
    items.try_for_each(|item| list.serialize_element(&item))?;
    list.end()
}

impl Serialize for Store {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let head = Head {
            revision: self.revision,
            compacted: self.compacted,
            kept_from: self.kept_from,
            leases: self.leases.iter().map(|(id, lease)| (*id, lease.seconds)).collect(),
            gateways: self.gateways.iter().map(|(server, url)| (*server, url.clone())).collect(),
            due: self.due.clone(),
            import: self.import,
            opened: self.opened,
        };
        (head, Base(&self.keys), Changes(&self.keys)).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Store {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (head, base, changes) = <(Head, Vec<Entry>, Vec<(u32, Entry)>)>::deserialize(deserializer)?;
        let Head { revision, compacted, kept_from, leases, gateways, due, import, opened } = head;
        let mut keys = Keys::default();
        for entry in base {
            keys.adopt(entry);
        }
        for (step, entry) in changes {
            keys.record(step, entry);
        }
        let leases = leases.into_iter().map(|(id, seconds)| (id, Lease::new(seconds))).collect();
        let gateways = gateways.into_iter().collect();
        let mut store = Store { revision, compacted, kept_from, keys, leases, gateways, due, import, opened };
        for entry in
            store.keys.clone().present(&Span::From(Bytes::new())).filter(|entry| entry.lease != NO_LEASE)
        {
            store.move_key(entry.key.clone(), NO_LEASE, entry.lease);
        }
        Ok(store)
    }
}
