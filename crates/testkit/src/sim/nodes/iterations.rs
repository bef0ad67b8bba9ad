//! Runs one iteration of a server's event loop, calling the engine in the same order as the real
//! driver.

use std::cell::Cell;
use std::collections::VecDeque;

use atomix_engine::{Engine, Input as EngineInput, Output, Returned};
use atomix_protocol::LocalTime;

use crate::sim::nodes::raft_only::ServerOutput;
use crate::sim::nodes::server::{Input, Machine, Server};
use crate::sim::run::settings::Time;

/// A call of a resource that takes time. Its code has run already.
pub(crate) struct SlowCall {
    returned: Returned,
    /// Its time, until its end is scheduled.
    pub(crate) unscheduled: Option<Time>,
    pub(crate) has_returned: bool,
}

impl Server {
    /// Handles all inputs, and runs calls until one takes time.
    pub(crate) fn iterate(&mut self, now: LocalTime) -> Vec<ServerOutput> {
        let Some(process) = &mut self.process else { return Vec::new() };
        let (asleep, paused_at) = self.asleep.take().unzip();
        match &mut process.machine {
            Machine::Full(engine) => {
                if let Some(call) = process.call.take_if(|call| call.has_returned) {
                    engine.finish_call(&|| asleep.unwrap_or(now), call.returned);
                    self.stamped_before_pause = engine.raft().map(|raft| raft.last().index).zip(paused_at);
                }
                take_inputs(engine, now, asleep, &mut self.inbox);
                let time =
                    |is_query| self.faults.calls.as_mut().map_or(0, |(how, draws)| how.time(is_query, draws));
                let outputs = end_iteration(engine, now, &mut process.call, time);
                outputs.into_iter().map(ServerOutput::Common).collect()
            }
            Machine::Core(host) => {
                while let Some(input) = self.inbox.pop_front() {
                    match input {
                        Input::Common(input) => host.answer(now, input),
                        Input::Raft(input) => host.raft.step(now, input),
                    }
                }
                host.drain(now)
            }
        }
    }
}

/// `asleep` is the time at which the machine was suspended. The engine reads that time before it takes the first
/// input.
fn take_inputs(engine: &mut Engine, now: LocalTime, asleep: Option<LocalTime>, inbox: &mut VecDeque<Input>) {
    let taken = Cell::new(inbox.is_empty());
    let clock = || asleep.filter(|_| !taken.get()).unwrap_or(now);
    engine.take_inputs(&clock, &mut |_| match inbox.pop_front().inspect(|_| taken.set(true))? {
        // A socket returns the frames that have arrived together.
        Input::Common(EngineInput::Frames(link, mut frames)) => {
            let is_of_link =
                |next: &mut Input| matches!(next, Input::Common(EngineInput::Frames(of, _)) if *of == link);
            while let Some(Input::Common(EngineInput::Frames(_, next))) = inbox.pop_front_if(is_of_link) {
                frames.extend(next);
            }
            Some(vec![EngineInput::Frames(link, frames)])
        }
        Input::Common(input) => Some(vec![input]),
        Input::Raft(_) => unreachable!("a whole server has its messages from its links"),
    });
}

/// `time` draws the time of an entry or a query.
fn end_iteration(
    engine: &mut Engine,
    now: LocalTime,
    slow: &mut Option<SlowCall>,
    mut time: impl FnMut(bool) -> Time,
) -> Vec<Output> {
    while let Some(call) = engine.next_call(&|| now) {
        let time = time(call.is_query());
        let returned = call.run();
        if time == 0 {
            engine.finish_call(&|| now, returned);
        } else {
            *slow = Some(SlowCall { returned, unscheduled: Some(time), has_returned: false });
        }
    }
    engine.drain(now)
}
