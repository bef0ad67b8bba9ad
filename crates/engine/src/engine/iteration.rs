//! One iteration of a server's event loop.
//!
//! Sessions and leases are only safe if the clock is read at the right moments, so this module decides when
//! that happens instead of leaving it to each driver.

use atomix_protocol::LocalTime;

use super::Engine;
use crate::input::Input;
use crate::output::Output;

impl Engine {
    /// Starts an event loop iteration by handling inputs until `next` returns `None`.
    ///
    /// `next` receives the engine so that it can allocate connection IDs. Afterward, the driver runs the
    /// [calls](Engine::next_call), and finishes the iteration with [`Engine::drain`].
    ///
    /// The clock is read after each call to `next`, never before. A session's timeout is counted from that
    /// reading, and must not start before the client sent the input, even if the machine was suspended in
    /// between.
    pub fn take_inputs(
        &mut self,
        clock: &dyn Fn() -> LocalTime,
        next: &mut dyn FnMut(&mut Engine) -> Option<Vec<Input>>,
    ) {
        while let Some(inputs) = next(self) {
            let now = clock();
            for input in inputs {
                self.step(now, input);
            }
        }
        let now = clock();
        if self.next_deadline().is_some_and(|deadline| deadline <= now) {
            self.step(now, Input::Tick);
        }
        if self.advance(now) {
            self.settle();
        }
    }

    /// Checks that the leader's lease is still valid for a query response that relies on it. The driver must
    /// call this method just before it sends each output.
    ///
    /// If the lease is valid, the response is returned as an [`Output::Send`]. Otherwise, the response is
    /// dropped, and the engine confirms the read with a heartbeat round, which produces further outputs. All
    /// other outputs are returned unchanged.
    #[inline]
    pub fn in_time(&mut self, output: Output, clock: &dyn Fn() -> LocalTime) -> Option<Output> {
        let Output::Answer { link, frame, not_after, read } = output else { return Some(output) };
        let now = clock();
        if now <= not_after {
            return Some(Output::Send(link, frame));
        }
        self.step(now, Input::TooLate(read));
        None
    }
}
