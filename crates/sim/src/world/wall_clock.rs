//! Wall clocks that differ between machines.

use std::time::Duration;

use super::World;
use crate::Source;
use crate::shared::{Offset, micros, state};

impl World {
    /// Sets the wall clock of a machine this far ahead of the virtual time. No time passes.
    ///
    /// The offset replaces an earlier one, so `SystemTime::now()` jumps, and zero sets the clock right again.
    /// `Instant`, timers and sessions are not affected. The offset survives restarts and power cuts. It needs
    /// Linux with glibc, and the feature `libc`.
    ///
    /// The machine may be added later. If the scenario ends without a machine of this name, the run fails.
    ///
    /// ```
    /// # use std::time::{Duration, SystemTime};
    /// # atomix_sim::Simulation::seeds(0..1).check(|world| {
    /// world.set_wall_clock_ahead("alice", Duration::from_secs(90));
    /// let shown = world.complete("alice", Duration::from_secs(1), async |_| Ok(SystemTime::now()));
    /// # #[cfg(all(feature = "libc", target_os = "linux"))]
    /// assert!(shown > SystemTime::now() + Duration::from_secs(89));
    /// # });
    /// ```
    pub fn set_wall_clock_ahead(&mut self, machine: &str, time: Duration) {
        self.set_wall_clock(machine, micros(time).cast_signed(), "ahead");
    }

    /// As [`World::set_wall_clock_ahead`], behind the virtual time. The clock never shows a time before 1970.
    ///
    /// ```
    /// # use std::time::{Duration, SystemTime};
    /// # atomix_sim::Simulation::seeds(0..1).check(|world| {
    /// world.set_wall_clock_behind("bob", Duration::from_secs(90));
    /// let shown = world.complete("bob", Duration::from_secs(1), async |_| Ok(SystemTime::now()));
    /// # #[cfg(all(feature = "libc", target_os = "linux"))]
    /// assert!(shown < SystemTime::now() - Duration::from_secs(89));
    /// # });
    /// ```
    pub fn set_wall_clock_behind(&mut self, machine: &str, time: Duration) {
        self.set_wall_clock(machine, -micros(time).cast_signed(), "behind");
    }

    fn set_wall_clock(&mut self, name: &str, offset: Offset, direction: &str) {
        self.wall_offsets.insert(name.into(), offset);
        let seconds = Duration::from_micros(offset.unsigned_abs()).as_secs_f64();
        state().say(None, Source::World, format!("the wall clock of {name} is {seconds:.3} s {direction}"));
    }

    /// Returns the offset of the wall clock of the machine with this name.
    pub(super) fn wall_offset(&self, name: &str) -> Offset {
        self.wall_offsets.get(name).copied().unwrap_or(0)
    }

    /// Returns a name whose wall clock was set, and that no machine has.
    pub(crate) fn unknown_wall_clock(&self) -> Option<&str> {
        self.wall_offsets.keys().map(String::as_str).find(|name| state().find(name).is_none())
    }
}
