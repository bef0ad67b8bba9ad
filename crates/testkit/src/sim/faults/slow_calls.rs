//! Makes calls into resources slow, or makes them hang.
//!
//! The simulator runs the resource's code immediately, but delays passing the result to the server's engine.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Class, Target};
use crate::sim::checks::Check;
use crate::sim::devices::network::Node;
use crate::sim::run::random::Random;
use crate::sim::run::settings::{MILLISECOND, SECOND, Settings, Time};
use crate::sim::run::world::World;
use crate::sim::trace::Actor;
use crate::sim::trace::wording::span;

/// Time of a call that only the end of its fault ends.
const NEVER: Time = 1_000_000 * SECOND;

/// Which calls take time.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SlowCalls {
    entries: bool,
    queries: bool,
    /// Share of these calls that are slow.
    share: f64,
    longest: Time,
}

impl SlowCalls {
    /// Draws calls that may outlast elections and sessions, but not the server's timeout for them.
    pub(crate) fn draw(entries: bool, queries: bool, random: &mut Random, settings: &Settings) -> Self {
        let share = random.pick(&[0.02, 0.2, 1.0]).unwrap_or(1.0);
        SlowCalls {
            entries,
            queries,
            share,
            longest: random.scale(MILLISECOND, settings.resource_timeout() / 2),
        }
    }

    /// The next entry does not return, or else the next query.
    pub(crate) fn hanging(is_entry: bool) -> Self {
        SlowCalls { entries: is_entry, queries: !is_entry, share: 1.0, longest: NEVER }
    }

    /// Draws the time of one call.
    pub(crate) fn time(&self, is_query: bool, random: &mut Random) -> Time {
        let is_slow = if is_query { self.queries } else { self.entries } && random.chance(self.share);
        if is_slow { random.range(self.longest / 4, self.longest) } else { 0 }
    }
}

impl fmt::Display for SlowCalls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let calls = match (self.entries, self.queries) {
            (true, true) => "entries and queries",
            (true, false) => "entries",
            (false, _) => "queries",
        };
        match self.longest {
            NEVER => write!(f, "{calls} hang"),
            longest => write!(f, "{:.0} % of the {calls} take up to {:?}", self.share * 100.0, span(longest)),
        }
    }
}

impl World {
    pub(crate) fn slow_down_calls(
        &mut self,
        class: Class,
        victim: Option<Target>,
        how: SlowCalls,
        lasts: Time,
        random: &mut Random,
    ) {
        self.coverage.fault(class);
        let victim = victim.map(|victim| self.victim(victim));
        for server in (0..self.servers.len()).filter(|server| victim.is_none_or(|victim| victim == *server)) {
            self.servers[server].faults.calls = Some((how, Random::of(random.next())));
            self.end_after(lasts, class, server, move |world| {
                world.servers[server].faults.calls = None;
                world.end_call(server, None)
            });
        }
    }

    /// Schedules the end of the call that a server has begun in its last iteration, if it has.
    pub(crate) fn await_call(&mut self, server: Node) {
        let Some(process) = self.servers[server].process.as_mut() else { return };
        let Some(time) = process.call.as_mut().and_then(|call| call.unscheduled.take()) else { return };
        process.calls += 1;
        let number = process.calls;
        self.trace_detail(Actor::Server(server), |_| format!("begins a call of {:?}", span(time)));
        self.server_after(time, server, move |world| world.end_call(server, Some(number)));
    }

    /// Lets the call with this number return, or any call.
    fn end_call(&mut self, server: Node, number: Option<u64>) -> Check {
        let Some(process) = self.servers[server].process.as_mut() else { return Ok(()) };
        let is_meant = number.is_none_or(|number| number == process.calls);
        let Some(call) = process.call.as_mut().filter(|_| is_meant) else { return Ok(()) };
        call.has_returned = true;
        if self.servers[server].is_running() { self.step(server) } else { Ok(()) }
    }
}
