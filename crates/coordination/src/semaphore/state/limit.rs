//! Permit accounting for a semaphore, whose total can be lowered below the number of permits that are held.

use atomix_resource::grant::Capacity;
use serde::{Deserialize, Serialize};

/// Lets a snapshot record that `SetPermits` was applied. In that case, this offset is added to the number of
/// free permits. The sum always exceeds `u32::MAX`, so it can't be mistaken for a plain count.
const SET_BIAS: i64 = 1 << 33;

/// A semaphore's total and free permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "SnapshotForm", try_from = "SnapshotForm")]
pub(in crate::semaphore) struct Limit {
    total: u32,
    /// The total minus the number of held permits. This is negative if the total was lowered below that
    /// number.
    free: i64,
    /// Whether `SetPermits` has ever been applied.
    is_set: bool,
}

impl Limit {
    pub(in crate::semaphore) fn new(total: u32) -> Self {
        Limit { total, free: total.into(), is_set: false }
    }

    pub(in crate::semaphore) fn total(&self) -> u32 {
        self.total
    }

    pub(in crate::semaphore) fn available(&self) -> u32 {
        u32::try_from(self.free).unwrap_or(0)
    }

    pub(in crate::semaphore) fn is_set(&self) -> bool {
        self.is_set
    }

    /// Sets the total and returns the previous total. Current holders keep their permits (L6).
    pub(in crate::semaphore) fn set(&mut self, total: u32) -> u32 {
        self.free += i64::from(total) - i64::from(self.total);
        self.is_set = true;
        std::mem::replace(&mut self.total, total)
    }
}

impl Capacity for Limit {
    type Wants = u32;

    fn can_hold(&self, wants: &u32) -> bool {
        *wants <= self.total
    }

    fn take(&mut self, wants: &u32) -> bool {
        let fits = *wants <= self.available();
        if fits {
            self.free -= i64::from(*wants);
        }
        fits
    }

    fn give_back(&mut self, wants: &u32) {
        self.free += i64::from(*wants);
    }
}

/// The encoding of a `Limit` in a snapshot.
///
/// Until the total is set, this encodes like the two `u32` values that older releases wrote. After that,
/// `free` includes [`SET_BIAS`] and no longer fits in a `u32`, so a server that predates `SetPermits` rejects
/// the snapshot instead of misreading it.
#[derive(Serialize, Deserialize)]
struct SnapshotForm {
    total: u32,
    free: u64,
}

impl From<Limit> for SnapshotForm {
    fn from(Limit { total, free, is_set }: Limit) -> Self {
        let bias = if is_set { SET_BIAS } else { 0 };
        SnapshotForm { total, free: (free + bias).cast_unsigned() }
    }
}

impl TryFrom<SnapshotForm> for Limit {
    type Error = &'static str;

    fn try_from(SnapshotForm { total, free }: SnapshotForm) -> Result<Self, Self::Error> {
        if let Ok(free) = u32::try_from(free) {
            return Ok(Limit { total, free: free.into(), is_set: false });
        }
        let held = (i128::from(SET_BIAS) + i128::from(total)) - i128::from(free);
        let held = u32::try_from(held).map_err(|_| "the number of held permits is out of range")?;
        Ok(Limit { total, free: i64::from(total) - i64::from(held), is_set: true })
    }
}
