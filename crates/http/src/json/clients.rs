//! JSON for clients, their sessions, and what they hold or wait for.

use atomix::overview::{ClientInfo, Elapsed, Participant, Role, SessionSummary};
use serde::Serialize;
use utoipa::ToSchema;

use super::{TaskNumber, milliseconds};

/// The client of a session.
#[derive(Debug, Serialize, ToSchema)]
pub struct ClusterClient {
    /// The client's name, authenticated by its certificate or token. `null` if the client is anonymous.
    #[schema(required)]
    name: Option<String>,
    /// The client's address when the cluster first saw it, without the port.
    #[schema(required)]
    address: Option<String>,
    #[schema(required)]
    reported: Option<ClientReport>,
}

/// Information that a client reports about itself. It isn't verified.
#[derive(Debug, Serialize, ToSchema)]
struct ClientReport {
    program: Option<String>,
    host: Option<String>,
    pid: Option<u32>,
    version: Option<String>,
    label: Option<String>,
}

impl From<ClientInfo> for ClusterClient {
    fn from(client: ClientInfo) -> Self {
        let known = |text: String| (!text.is_empty()).then_some(text);
        let reported = client.reported.map(|reported| ClientReport {
            program: known(reported.program),
            host: known(reported.host),
            pid: reported.pid,
            version: known(reported.version),
            label: known(reported.label),
        });
        ClusterClient { name: client.name, address: client.address, reported }
    }
}

/// A session that holds, waits for or watches a resource.
#[derive(Debug, Serialize, ToSchema)]
pub struct ClusterParticipant {
    path: String,
    kind: String,
    /// `holder`, `waiter`, `watcher` or `other`.
    role: &'static str,
    /// What the session holds or is waiting for, such as `2 permits`.
    detail: String,
    /// The holder's fencing token, or its epoch in an election.
    #[schema(required)]
    token: Option<TaskNumber>,
    /// `token`, always as a string.
    token_text: Option<String>,
    /// Whether the grant was revoked but hasn't been released yet.
    revoked: bool,
    /// How long the session has been holding or waiting, in milliseconds. `null` if unknown.
    #[schema(required)]
    duration_ms: Option<u64>,
    duration_is_lower_bound: bool,
    session: u64,
    client: ClusterClient,
}

impl From<Participant> for ClusterParticipant {
    fn from(participant: Participant) -> Self {
        let role = match participant.role {
            Role::Holder => "holder",
            Role::Waiter => "waiter",
            Role::Watcher => "watcher",
            _ => "other",
        };
        ClusterParticipant {
            path: participant.path,
            kind: participant.kind,
            role,
            detail: participant.detail,
            token: participant.token.map(|token| TaskNumber(token.0)),
            token_text: participant.token.map(|token| token.0.to_string()),
            revoked: participant.is_revoked,
            duration_ms: elapsed_ms(participant.duration),
            duration_is_lower_bound: participant.duration.is_lower_bound,
            session: participant.client.session.0,
            client: participant.client.into(),
        }
    }
}

/// An open session.
#[derive(Debug, Serialize, ToSchema)]
pub struct SessionFacts {
    session: u64,
    client: ClusterClient,
    /// Milliseconds since the session was opened. `null` if unknown.
    #[schema(required)]
    age_ms: Option<u64>,
    age_is_lower_bound: bool,
    timeout_ms: u64,
    /// Milliseconds since the leader last heard from the client. `null` if the client isn't connected to the
    /// leader.
    #[schema(required)]
    silence_ms: Option<u64>,
    /// Whether the cluster is ending the session. It keeps what it holds until its timeout has passed.
    ending: bool,
    commands: u64,
    /// The rate of commands and queries, averaged over the last 5 to 10 seconds. The requests of a busy process
    /// that sends `Atomix-Process` count toward its oldest session, if it has one.
    requests_per_second: f64,
}

impl From<SessionSummary> for SessionFacts {
    fn from(summary: SessionSummary) -> Self {
        SessionFacts {
            session: summary.client.session.0,
            client: summary.client.into(),
            age_ms: elapsed_ms(summary.age),
            age_is_lower_bound: summary.age.is_lower_bound,
            timeout_ms: milliseconds(summary.timeout),
            silence_ms: summary.silence.map(milliseconds),
            ending: summary.is_ending,
            commands: summary.commands,
            requests_per_second: (summary.requests_per_second * 100.0).round() / 100.0,
        }
    }
}

/// Converts a duration to milliseconds, or returns `None` if the duration is completely unknown.
fn elapsed_ms(elapsed: Elapsed) -> Option<u64> {
    (elapsed != Elapsed::default()).then(|| milliseconds(elapsed.time))
}
