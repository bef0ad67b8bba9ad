//! The two clocks that Atomix uses: the local clock of a process, and cluster time.
//!
//! No protocol decision depends on wall-clock time.

use core::fmt;
use core::ops::{Add, Sub};
use core::time::Duration;

use serde::{Deserialize, Serialize};

/// A reading of one process's local clock, in microseconds since an arbitrary origin.
///
/// The clock is monotonic, and it keeps counting while the machine is suspended. You can't compare readings
/// from different processes.
///
/// The code that makes protocol decisions never reads the clock itself. Instead, its driver passes in the
/// time as `now`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LocalTime(pub u64);

impl LocalTime {
    /// The origin of the clock.
    pub const ZERO: LocalTime = LocalTime(0);

    /// Creates a reading from a number of milliseconds since the origin.
    #[must_use]
    pub const fn from_millis(millis: u64) -> Self {
        LocalTime(millis.saturating_mul(1_000))
    }

    /// Returns the time that elapsed from `earlier` to this reading, or zero if `earlier` is the later of the
    /// two.
    #[must_use]
    pub const fn since(self, earlier: LocalTime) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for LocalTime {
    type Output = LocalTime;
    fn add(self, rhs: Duration) -> LocalTime {
        LocalTime(self.0.saturating_add(u64::try_from(rhs.as_micros()).unwrap_or(u64::MAX)))
    }
}

impl Sub<LocalTime> for LocalTime {
    type Output = Duration;
    fn sub(self, rhs: LocalTime) -> Duration {
        self.since(rhs)
    }
}

impl fmt::Debug for LocalTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}s", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}

/// A point in cluster time, in milliseconds.
///
/// Cluster time is the clock that the leader records in every log entry. It never runs backward.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterTime(pub u64);

impl ClusterTime {
    /// The cluster time before the first leader was elected.
    pub const ZERO: ClusterTime = ClusterTime(0);

    /// Returns this time plus `duration`.
    ///
    /// The duration is rounded up to whole milliseconds, so that timers never fire early.
    #[must_use]
    pub fn plus(self, duration: Duration) -> ClusterTime {
        let millis = duration.as_micros().div_ceil(1_000);
        ClusterTime(self.0.saturating_add(u64::try_from(millis).unwrap_or(u64::MAX)))
    }

    /// Returns the time that elapsed from `earlier` to this time, or zero if `earlier` is the later of the
    /// two.
    ///
    /// You can also write this as `now - earlier`.
    ///
    /// ```
    /// use std::time::Duration;
    /// use atomix_protocol::ClusterTime;
    ///
    /// let (earlier, now) = (ClusterTime(500), ClusterTime(500) + Duration::from_secs(2));
    /// assert_eq!((now - earlier, earlier.since(now)), (Duration::from_secs(2), Duration::ZERO));
    /// ```
    #[must_use]
    pub const fn since(self, earlier: ClusterTime) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

/// Adds a duration, rounded up to whole milliseconds. See [`ClusterTime::plus`].
impl Add<Duration> for ClusterTime {
    type Output = ClusterTime;
    fn add(self, rhs: Duration) -> ClusterTime {
        self.plus(rhs)
    }
}

/// Returns the time between two points, saturating at zero. See [`ClusterTime::since`].
impl Sub<ClusterTime> for ClusterTime {
    type Output = Duration;
    fn sub(self, rhs: ClusterTime) -> Duration {
        self.since(rhs)
    }
}

/// Subtracts a duration, rounded down to whole milliseconds. The result saturates at [`ClusterTime::ZERO`].
impl Sub<Duration> for ClusterTime {
    type Output = ClusterTime;
    fn sub(self, rhs: Duration) -> ClusterTime {
        ClusterTime(self.0.saturating_sub(u64::try_from(rhs.as_millis()).unwrap_or(u64::MAX)))
    }
}

impl fmt::Debug for ClusterTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}ms", self.0)
    }
}

impl fmt::Display for ClusterTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}ms", self.0)
    }
}
