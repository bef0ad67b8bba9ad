//! Simulated clock skew between the machines' wall clocks.

use std::time::Duration;

use super::World;
use crate::Source;
use crate::shared::{Offset, micros, state};

impl World {
    /// Sets a machine's wall clock ahead of virtual time by `time`.
    ///
    /// The new offset replaces any previous one, so `SystemTime::now()` jumps on that machine. Pass zero to
    /// correct the clock again. The offset survives restarts and power cuts, and it doesn't affect `Instant`,
    /// timers or sessions. This method doesn't advance virtual time.
    ///
    /// You can call this method before you add the machine. If no machine with this name exists by the end of
    /// the scenario, the run fails.
    ///
    /// Wall clock offsets work only on Linux with glibc, and require the `libc` feature.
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

    /// Sets a machine's wall clock behind virtual time by `time`.
    ///
    /// The clock never shows a time before 1970. See [`World::set_wall_clock_ahead`] for how offsets behave
    /// and which platforms support them.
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

    /// Returns the wall clock offset of the named machine.
    pub(super) fn wall_offset(&self, name: &str) -> Offset {
        self.wall_offsets.get(name).copied().unwrap_or(0)
    }

    /// Returns a machine name for which the test set a wall clock offset even though no such machine exists,
    /// if there is one.
    pub(crate) fn unknown_wall_clock(&self) -> Option<&str> {
        self.wall_offsets.keys().map(String::as_str).find(|name| state().find(name).is_none())
    }
}
