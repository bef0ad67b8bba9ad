//! The deadlines of opening a session, and of the calls in a session.

use std::sync::Arc;
use std::time::Duration;

use atomix_client::{Client, ClientError, Denial, Limit};
use atomix_protocol::client::Consistency;
use atomix_session::{CallKind, Completion, NotDone, Session, SessionError};
use atomix_transport::MemoryNetwork;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};

use super::{LIMIT, MINUTE, at_deadline};
use crate::support::paused::paused_options;
use crate::support::{Script, Server};

#[tokio::test(start_paused = true)]
async fn connecting_fails_at_its_deadline_and_leaves_no_session_behind() {
    for (row, script) in [
        ("no server listens", None),
        ("no response to the handshake", Some(Script::Frozen)),
        ("no response to the request to open a session", Some(Script::LosesOpened)),
    ] {
        let network = MemoryNetwork::new();
        let address = if script.is_some() { "server" } else { "elsewhere" };
        let server = Server::start(&network, address, script.unwrap_or(Script::Echo)).await;
        let tasks = Handle::current().metrics().num_alive_tasks();
        let mut options = paused_options();
        options.connect_timeout = LIMIT;
        let connect = Client::connect(options, Arc::new(network));
        let error = at_deadline(row, Instant::now(), LIMIT, connect).await.expect_err(row);
        assert!(matches!(error, ClientError::Unreachable { .. }), "{row}: {error}");
        assert_eq!(server.sessions.borrow().len(), usize::from(script == Some(Script::LosesOpened)), "{row}");

        server.follow(Script::Echo);
        sleep(MINUTE).await;
        assert!(server.sessions.borrow().is_empty(), "{row}: a session is still open");
        assert!(Handle::current().metrics().num_alive_tasks() <= tasks, "{row}: a task is still running");
    }
}

#[tokio::test(start_paused = true)]
async fn connecting_does_not_wait_for_its_deadline_after_a_denial() {
    let network = MemoryNetwork::new();
    Server::start(&network, "server", Script::AtSessionLimit).await;
    let connect = Client::connect(paused_options(), Arc::new(network));
    let error = at_deadline("denied", Instant::now(), Duration::ZERO, connect).await.expect_err("denied");
    assert_eq!(error, ClientError::Denied(Denial::Limit(Limit::Sessions)));
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    /// The call is queued in the client, because the window is full.
    Queued,
    Sent,
    /// The session expired before the call, and the cluster doesn't let the client open a new one.
    Recovering,
    /// The call waited for a new session, and was then sent in that session.
    SentAfterRecovery,
}

/// The operation timeout, which is long enough for a recovery.
const OPERATION_TIMEOUT: Duration = Duration::from_millis(2_275);

/// Each row has the reason why the call is *not done*, or `None` if its outcome is *unknown*.
const TABLE: [(CallKind, Stage, Option<NotDone>); 8] = [
    (CallKind::Command, Stage::Queued, Some(NotDone::TimedOut)),
    (CallKind::Command, Stage::Sent, None),
    (CallKind::Command, Stage::Recovering, Some(NotDone::Recovering)),
    (CallKind::Command, Stage::SentAfterRecovery, None),
    (CallKind::Query, Stage::Queued, Some(NotDone::TimedOut)),
    (CallKind::Query, Stage::Sent, Some(NotDone::TimedOut)),
    (CallKind::Query, Stage::Recovering, Some(NotDone::Recovering)),
    (CallKind::Query, Stage::SentAfterRecovery, Some(NotDone::TimedOut)),
];

/// Connects a client whose calls wait for recovery, and brings a call into `stage`.
async fn arrange(kind: CallKind, stage: Stage, operation_timeout: Option<Duration>) -> (Client, Completion) {
    let network = MemoryNetwork::new();
    let server = Server::start(&network, "server", Script::Silent).await;
    let mut options = paused_options();
    options.operation_timeout = operation_timeout;
    (options.wait_for_recovery, options.window) = (true, 1);
    let client = Client::connect(options, Arc::new(network)).await.expect("connected");
    let recovering = client.session().client().expect("recovery is enabled");
    if stage == Stage::Queued {
        recovering.submit_detached("earlier".into());
    }
    if stage == Stage::Recovering {
        server.follow(Script::AtSessionLimit);
    }
    if matches!(stage, Stage::Recovering | Stage::SentAfterRecovery) {
        server.expire_sessions();
    }
    sleep(Duration::from_millis(10)).await;
    let session = Arc::downgrade(&recovering);
    let call = recovering.submit_across_sessions(kind, 0, move || {
        let session = session.upgrade().expect("the client exists").current();
        match kind {
            CallKind::Command => session.submit("command".into(), &mut |_| ()),
            CallKind::Query => session.query("query".into(), Consistency::Linearizable),
        }
    });
    (client, call)
}

// Rule: S5 S14
#[tokio::test(start_paused = true)]
async fn the_operation_timeout_applies_in_every_stage() {
    for (kind, stage, expected) in TABLE {
        let row = format!("{kind:?} in the stage {stage:?}");
        let (_client, call) = arrange(kind, stage, Some(OPERATION_TIMEOUT)).await;
        let reason = match at_deadline(&row, Instant::now(), OPERATION_TIMEOUT, call).await.expect_err(&row) {
            SessionError::NotDone(reason) => Some(reason),
            _ => None,
        };
        assert_eq!(reason, expected, "{row}");
    }
}

#[tokio::test(start_paused = true)]
async fn without_an_operation_timeout_a_call_keeps_waiting_in_every_stage() {
    for (kind, stage, _) in TABLE {
        let (_client, call) = arrange(kind, stage, None).await;
        let result = timeout(MINUTE, call).await;
        assert!(result.is_err(), "{kind:?} in the stage {stage:?}: {result:?}");
    }
}
