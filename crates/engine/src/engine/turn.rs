//! One turn of a server's loop. It fixes the order in which inputs are taken and the clock is read.

use atomix_protocol::LocalTime;

use super::Engine;
use crate::input::Input;
use crate::output::Output;

impl Engine {
    /// Begins a turn: takes inputs until `next` has no more. `next` may ask the engine for link ids. The driver
    /// then runs the [calls](Engine::next_call), and ends the turn with [`Engine::drain`].
    ///
    /// The clock is read after each call of `next`, never before it. The silence of a session is measured
    /// from that time. It must not begin before its client sent the input, even if the machine was suspended
    /// in between.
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

    /// Reads the clock for an answer that only a lease allows, at the moment when the answer is about to
    /// leave. In time, the answer becomes an [`Output::Send`]. Too late, it is dropped, and a heartbeat round
    /// confirms the read: further outputs follow. All other outputs pass unchanged.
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
