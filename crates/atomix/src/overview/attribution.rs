//! Credits the requests of an HTTP caller to that caller's own session.
//!
//! A gateway sends all requests through its own sessions, so the leader counts them there. For a busy process,
//! the gateway opens separate sessions that report the process's program, host and ID. If the process has
//! opened a session too, that one holds its locks, and is the one that an operator is looking for.

use std::collections::BTreeMap;
use std::mem::take;

use super::SessionSummary;

/// The start of the labels of a gateway's own sessions. Other versions match on it, so never reword it.
#[doc(hidden)]
pub const GATEWAY_LABEL: &str = "HTTP gateway";

/// A process that uses HTTP. It includes the authenticated name, so that a client can't blame its requests on
/// another one.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Process<'a> {
    name: Option<&'a str>,
    program: &'a str,
    host: &'a str,
    pid: u32,
}

/// Returns the process for which a gateway opened a session, and whether the session is the gateway's own.
pub(crate) fn process_of(session: &SessionSummary) -> Option<(Process<'_>, bool)> {
    // Native clients report a version.
    let reported = session.client.reported.as_ref().filter(|reported| reported.version.is_empty())?;
    let name = session.client.name.as_deref();
    let process = Process { name, program: &reported.program, host: &reported.host, pid: reported.pid? };
    reported.label.starts_with("HTTP").then(|| (process, reported.label.starts_with(GATEWAY_LABEL)))
}

/// Moves the counts of the gateways' sessions to the oldest session of the process that each of them acts for.
/// `sessions` must be sorted by ID.
pub(super) fn attribute(sessions: &mut [SessionSummary]) {
    let mut owners = BTreeMap::new();
    let mut carriers = Vec::new();
    for (at, session) in sessions.iter().enumerate() {
        match process_of(session) {
            Some((process, true)) => carriers.push((at, process)),
            Some((process, false)) if !session.is_ending => _ = owners.entry(process).or_insert(at),
            _ => {}
        }
    }
    let moves = carriers.into_iter().filter_map(|(from, process)| Some((from, *owners.get(&process)?)));
    for (from, to) in Vec::from_iter(moves) {
        sessions[to].requests_per_second += take(&mut sessions[from].requests_per_second);
        sessions[to].commands += take(&mut sessions[from].commands);
    }
}
