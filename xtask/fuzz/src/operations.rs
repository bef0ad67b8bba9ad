//! Applies arbitrary bytes as commands and queries to resources that are already in use.
//!
//! An input starts with `scene u8`, which selects the initial state. It continues with steps of the form
//! `flags u8 | length u8 | envelope`.

use std::cell::LazyCell;

use atomix_protocol::SessionId;
use atomix_protocol::session::{Close, SessionEntry};
use bytes::Bytes;
use test_histories::{Server, command_entry};

use crate::scenes::{self, SCENES};
use crate::snapshots;

/// Flag: the second session sends the step, not the first.
const SECOND: u8 = 1;
/// Flag: the step is a query.
const QUERY: u8 = 2;
/// Flag: an hour passes before the command.
const LATER: u8 = 4;
/// Flag: the session closes after the step.
const CLOSES: u8 = 8;
const HOUR_MS: u64 = 3_600_000;

thread_local! {
    /// The state at the end of each scene.
    static STATES: LazyCell<Vec<Server>> = LazyCell::new(|| {
        let states = SCENES.iter().map(|scene| snapshots::read(&scene.snapshot).expect("a valid snapshot"));
        states.map(|(table, registry)| Server { now: table.applied().1, table, registry }).collect()
    });
}

/// Applies the steps. The state that they leave must fit into a snapshot, or no server could start from it.
pub(crate) fn run(input: &[u8]) -> bool {
    let Some((scene, mut steps)) = input.split_first() else { return false };
    let state = STATES.with(|states| states.get(usize::from(*scene)).cloned());
    let Some(mut server) = state else { return false };
    let sessions = Vec::from_iter(server.table.sessions().map(|(session, _)| session));
    while let [flags, length, rest @ ..] = steps {
        let envelope;
        (envelope, steps) = rest.split_at(rest.len().min(usize::from(*length)));
        let session = sessions[usize::from(flags & SECOND)];
        step(&mut server, session, *flags, Bytes::copy_from_slice(envelope));
    }
    snapshots::check_written(&server.table, &server.registry);
    true
}

/// Returns the calls of each scene: one by one, and all together.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for (number, scene) in (0..).zip(SCENES.iter()) {
        let steps = Vec::from_iter(scene.calls.iter().filter_map(encode));
        seeds.extend(steps.iter().map(|step| [&[number], &step[..]].concat()));
        seeds.push([vec![number], steps.concat()].concat());
    }
    seeds
}

fn encode(call: &scenes::Call) -> Option<Vec<u8>> {
    let flags = (u8::from(call.is_of_second) * SECOND) | (u8::from(call.is_query) * QUERY);
    Some([&[flags, u8::try_from(call.envelope.len()).ok()?], &call.envelope[..]].concat())
}

fn step(server: &mut Server, session: SessionId, flags: u8, envelope: Bytes) {
    let Some(sequence) = server.table.session(session).map(|info| info.last_sequence.next()) else { return };
    if flags & QUERY == 0 {
        server.now.0 += if flags & LATER == 0 { 0 } else { HOUR_MS };
        server.append(&command_entry(session, sequence, envelope));
    } else {
        server.query(session, &envelope);
    }
    if flags & CLOSES != 0 {
        server.append(&SessionEntry::Close(Close { session }));
    }
}
