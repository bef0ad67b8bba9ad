//! Applies arbitrary bytes as commands and queries to resources that are already in use.
//!
//! An input starts with `scene u8`, which selects the initial state. It continues with steps of the form
//! `flags u8 | length u8 | envelope`.

use std::cell::LazyCell;

use atomix::resource::Registry;
use atomix_protocol::session::{Close, CommandHeader, SessionEntry};
use atomix_protocol::{ClusterTime, Entry, EntryId, EntryKind, Index, SessionId, Term};
use atomix_session::table::Table;
use atomix_session::{QueryContext, StateMachine};
use bytes::Bytes;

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
    static STATES: LazyCell<Vec<(Table, Registry)>> = LazyCell::new(|| {
        SCENES.iter().map(|scene| snapshots::read(&scene.snapshot).expect("a valid snapshot")).collect()
    });
}

/// Applies the steps. The state that they leave must fit into a snapshot, or no server could start from it.
pub(crate) fn run(input: &[u8]) -> bool {
    let Some((scene, mut steps)) = input.split_first() else { return false };
    let state = STATES.with(|states| states.get(usize::from(*scene)).cloned());
    let Some((mut table, mut registry)) = state else { return false };
    let sessions = Vec::from_iter(table.sessions().map(|(session, _)| session));
    while let [flags, length, rest @ ..] = steps {
        let envelope;
        (envelope, steps) = rest.split_at(rest.len().min(usize::from(*length)));
        let session = sessions[usize::from(flags & SECOND)];
        step(&mut table, &mut registry, session, *flags, Bytes::copy_from_slice(envelope));
    }
    snapshots::check_written(&table, &registry);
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

fn step(table: &mut Table, registry: &mut Registry, session: SessionId, flags: u8, envelope: Bytes) {
    let Some(info) = table.session(session) else { return };
    if flags & QUERY == 0 {
        let sequence = info.last_sequence.next();
        let header =
            CommandHeader { session, sequence, lowest_unanswered: sequence, acknowledged_event: Index::ZERO };
        let delay = if flags & LATER == 0 { 0 } else { HOUR_MS };
        append(table, registry, delay, &SessionEntry::Command(header, envelope));
    } else {
        let (index, time) = table.applied();
        registry.query(&QueryContext { index, time, session, levels: table.levels() }, &envelope);
    }
    if flags & CLOSES != 0 {
        append(table, registry, 0, &SessionEntry::Close(Close { session }));
    }
}

fn append(table: &mut Table, registry: &mut Registry, delay_ms: u64, entry: &SessionEntry) {
    let (index, time) = table.applied();
    let id = EntryId::new(Term(1), index.next());
    let time = ClusterTime(time.0 + delay_ms);
    table.apply(&Entry { id, time, kind: EntryKind::Session, payload: entry.encode() }, registry);
}
