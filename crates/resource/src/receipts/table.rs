//! Runs on servers: the receipts, and their limits. All replicas must decide alike, so no limit changes.

use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::{ClusterTime, Index};
use bytes::Bytes;
use imbl::{OrdMap, Vector};
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::wire::Hash;

/// Cluster time for which a receipt stays at least.
pub const KEPT_FOR: Duration = Duration::from_secs(600);
/// Bytes of all receipts at which the servers refuse new keys.
pub const MOST_BYTES: usize = 128 << 20;
/// Bytes that a receipt counts beside its note and its reply. That is about its share of the memory.
const RECEIPT_BYTES: usize = 224;
/// Most receipts that one command removes.
const EXPIRED_PER_COMMAND: usize = 64;

/// What the servers keep of the first request with a key.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Receipt {
    pub(super) key: Hash,
    pub(super) fingerprint: Hash,
    /// Hash of the paths and operations. So a replay needs the same rights as the first request.
    pub(super) subject: Hash,
    pub(super) index: Index,
    pub(super) time: ClusterTime,
    pub(super) note: Bytes,
    /// `None` if the request had no command.
    pub(super) reply: Option<Bytes>,
}

impl Receipt {
    fn bytes(&self) -> usize {
        RECEIPT_BYTES + self.note.len() + self.reply.as_ref().map_or(0, Bytes::len)
    }
}

/// All receipts. A snapshot has them as one list, oldest first.
#[derive(Clone, Default)]
pub(crate) struct Receipts {
    by_age: Vector<Arc<Receipt>>,
    /// Invariant: derived from `by_age`, one to one.
    by_key: OrdMap<Hash, Arc<Receipt>>,
    /// Invariant: the sum of [`Receipt::bytes`].
    bytes: usize,
}

impl Receipts {
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= MOST_BYTES
    }

    pub(super) fn get(&self, key: &Hash) -> Option<&Receipt> {
        self.by_key.get(key).map(|receipt| &**receipt)
    }

    /// Adds the receipt of a new key.
    pub(super) fn add(&mut self, receipt: Receipt) {
        let receipt = Arc::new(receipt);
        self.bytes += receipt.bytes();
        self.by_key.insert(receipt.key, receipt.clone());
        self.by_age.push_back(receipt);
    }

    /// Removes some receipts whose time has passed. The others stay valid until a later command removes them.
    pub(crate) fn expire(&mut self, now: ClusterTime) {
        let has_passed =
            |receipt: &Arc<Receipt>| Duration::from_millis(now.0.saturating_sub(receipt.time.0)) >= KEPT_FOR;
        for _ in 0..EXPIRED_PER_COMMAND {
            if self.is_empty() || !self.by_age.front().is_some_and(has_passed) {
                return;
            }
            if let Some(oldest) = self.by_age.pop_front() {
                self.bytes -= oldest.bytes();
                self.by_key.remove(&oldest.key);
            }
        }
    }
}

impl Serialize for Receipts {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.by_age.iter().map(|receipt| &**receipt))
    }
}

impl<'de> Deserialize<'de> for Receipts {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Listed)
    }
}

struct Listed;

impl<'de> Visitor<'de> for Listed {
    type Value = Receipts;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a list of receipts")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Receipts, A::Error> {
        let mut receipts = Receipts::default();
        while let Some(receipt) = list.next_element::<Receipt>()? {
            if receipts.get(&receipt.key).is_some() {
                return Err(A::Error::custom("a key has two receipts"));
            }
            receipts.add(receipt);
        }
        Ok(receipts)
    }
}
