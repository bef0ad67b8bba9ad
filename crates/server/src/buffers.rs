//! Sizes a server's caches and buffers to fit its memory.
//!
//! The default quota leaves a third of the memory for everything but the state. The usual sizes would exceed
//! that third on a small server, so they shrink in proportion to its memory.

use atomix_engine::Options;
use atomix_protocol::limits;

use crate::ServerOptions;

/// From this amount of memory on, a server uses the full sizes.
const AMPLE_BYTES: u64 = 1 << 30;
/// The default of [`ServerOptions::link_bytes`].
pub(crate) const LINK_BYTES: usize = 64 << 20;
/// The default of [`ServerOptions::waiting_bytes`].
pub(crate) const WAITING_BYTES: usize = 256 << 20;

/// The memory that a server may use, in bytes, if it is known.
#[derive(Clone, Copy)]
pub(crate) struct Memory(Option<u64>);

impl Memory {
    pub(crate) fn of(options: &ServerOptions) -> Self {
        Memory(options.host.memory_limit_bytes().into_iter().chain(options.host.machine_memory_bytes()).min())
    }

    /// Returns this server's part of `full`, but at least enough for `frames` of the largest frames.
    fn scale(self, full: usize, frames: usize) -> usize {
        let scaled = full as u64 * self.0.unwrap_or(AMPLE_BYTES).min(AMPLE_BYTES) / AMPLE_BYTES;
        usize::try_from(scaled).unwrap_or(full).max(frames * limits::FRAME_BYTES).min(full)
    }

    /// Scales the options that still have their defaults.
    pub(crate) fn fit_server(self, options: &mut ServerOptions) {
        if options.log_memory_bytes == limits::LOG_MEMORY_BYTES {
            options.log_memory_bytes = self.scale(limits::LOG_MEMORY_BYTES as usize, 1) as u64;
        }
        // A healthy client can have several large responses and events in flight.
        if options.link_bytes == LINK_BYTES {
            options.link_bytes = self.scale(LINK_BYTES, 4);
        }
        if options.waiting_bytes == WAITING_BYTES && self.0.is_some_and(|bytes| bytes < AMPLE_BYTES) {
            // The transport tolerates four times this limit for a few seconds.
            options.waiting_bytes = self.scale(WAITING_BYTES / 4, 3);
        }
    }

    /// Sets the default quota, and scales the limits that only the engine has.
    pub(crate) fn fit_engine(self, engine: &mut Options) {
        let quota = self.0.map(|bytes| bytes / limits::MEMORY_PER_STATE);
        engine.default_memory_quota = quota.filter(|bytes| *bytes > 0);
        let in_flight = self.scale(limits::APPEND_BYTES_IN_FLIGHT as usize, 0) as u64;
        engine.raft.append_bytes_in_flight = in_flight.max(2 * limits::APPEND_BYTES);
        engine.queued_command_bytes = self.scale(engine.queued_command_bytes, 2);
        engine.waiting_read_bytes = self.scale(engine.waiting_read_bytes, 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the log cache, and the send buffers for one connection and for all clients, in MiB.
    fn sizes(memory: Option<u64>, change: fn(&mut ServerOptions)) -> (u64, usize, usize) {
        let mut options = ServerOptions::new("a", ["a"]);
        change(&mut options);
        Memory(memory).fit_server(&mut options);
        (options.log_memory_bytes >> 20, options.link_bytes >> 20, options.waiting_bytes >> 20)
    }

    #[test]
    fn only_the_defaults_of_a_small_server_shrink() {
        assert_eq!(sizes(Some(96 << 20), |_| ()), (6, 16, 12));
        assert_eq!(sizes(Some(1), |_| ()), (4, 16, 12));
        for ample in [None, Some(AMPLE_BYTES), Some(u64::MAX)] {
            assert_eq!(sizes(ample, |_| ()), (64, 64, 256));
        }
        assert_eq!(sizes(Some(96 << 20), |options| options.log_memory_bytes = 50 << 20), (50, 16, 12));
    }
}
