//! Tests that the client resets its backoffs, timers and warnings once a problem is over, and no sooner.

use std::sync::Arc;
use std::time::Duration;

use atomix_client::Client;
use atomix_protocol::ClusterId;
use atomix_session::{ClientState, SessionEnd};
use atomix_transport::MemoryNetwork;
use tokio::time::{Instant, sleep, timeout};

use crate::support::paused::{logged, paused_options};
use crate::support::{Script, Server};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// A client with session recovery and the default session timeout of five seconds, and its server.
struct Rig {
    server: Server,
    client: Client,
}

impl Rig {
    async fn new() -> Self {
        let network = MemoryNetwork::new();
        let server = Server::start(&network, "server", Script::Echo).await;
        let options = paused_options();
        let client = Client::connect(options, Arc::new(network)).await.expect("connected");
        Rig { server, client }
    }

    /// Expires the session, runs `meanwhile`, and waits for the next session. Returns how long that took, or
    /// `None` if the client ended instead.
    async fn recover(&self, meanwhile: impl Future<Output = ()>) -> Option<Duration> {
        let (started, expired) = (Instant::now(), self.client.id());
        self.server.expire_sessions();
        meanwhile.await;
        let mut states = self.client.states();
        let is_over = |state: &ClientState| match state {
            ClientState::Connected { session } => *session != expired,
            state => *state == ClientState::Ended,
        };
        let state = timeout(60 * SECOND, states.wait_for(is_over)).await.expect("the recovery hangs");
        state.is_ok_and(|state| *state != ClientState::Ended).then(|| started.elapsed())
    }
}

/// Returns how many seconds after `started` each message that contains `text` was logged.
fn seconds_until(text: &str, started: Instant) -> Vec<u64> {
    logged(text).into_iter().filter(|at| *at >= started).map(|at| (at - started).as_secs()).collect()
}

// Rule: S14
#[tokio::test(start_paused = true)]
async fn the_pause_before_a_new_session_starts_over_only_after_a_stable_session() {
    /// How long a session lasts, how long the cluster then denies new sessions, and the expected time until
    /// the next session. All are in milliseconds.
    type Session = (u32, u32, u32);
    let table: [(&str, &[Session]); 6] = [
        ("stable sessions", &[(60_000, 0, 500), (60_000, 0, 500)]),
        ("a session that is almost stable", &[(60_000, 0, 500), (59_999, 0, 1_000)]),
        ("short sessions", &[(10, 0, 1_000), (10, 0, 2_000), (10, 0, 4_000), (10, 0, 5_000), (10, 0, 5_000)]),
        ("a stable session between short ones", &[(10, 0, 1_000), (60_000, 0, 500), (10, 0, 1_000)]),
        ("failed attempts after each stable session", &[(60_000, 1_600, 3_500), (60_000, 1_600, 3_500)]),
        ("a short session after failed attempts", &[(60_000, 1_600, 3_500), (10, 0, 4_000)]),
    ];
    for (row, sessions) in table {
        let rig = Rig::new().await;
        for (number, &(lifetime, denied_for, expected)) in sessions.iter().enumerate() {
            sleep(lifetime * MS).await;
            let deny = async {
                rig.server.follow(Script::AtSessionLimit);
                sleep(denied_for * MS).await;
                rig.server.follow(Script::Echo);
            };
            assert_eq!(rig.recover(deny).await, Some(expected * MS), "{row}: recovery {number}");
        }
    }
}

// Rule: S14
#[tokio::test(start_paused = true)]
async fn only_five_uninterrupted_seconds_of_another_cluster_end_the_client() {
    /// What is at the server's address, and for how many milliseconds.
    type Phase = (ClusterId, Script, u32);
    const BRIEFLY_OTHER: Phase = (ClusterId(2), Script::Echo, 4_400);
    const LONG_OTHER: Phase = (ClusterId(2), Script::Echo, 7_500);
    const DENIES: Phase = (ClusterId(1), Script::AtSessionLimit, 1_000);
    const FROZEN: Phase = (ClusterId(1), Script::Frozen, 10_000);
    // Each row lists the phases of each recovery, and whether the client survives the last recovery.
    let table: [(&str, &[&[Phase]], bool); 5] = [
        ("one long period", &[&[LONG_OTHER]], false),
        ("a brief period in each recovery", &[&[BRIEFLY_OTHER], &[BRIEFLY_OTHER]], true),
        ("a long period in the second recovery", &[&[BRIEFLY_OTHER], &[LONG_OTHER]], false),
        ("the right cluster responds in between", &[&[BRIEFLY_OTHER, DENIES, BRIEFLY_OTHER]], true),
        ("nothing responds in between", &[&[BRIEFLY_OTHER, FROZEN, BRIEFLY_OTHER]], true),
    ];
    for (row, recoveries, survives) in table {
        let rig = Rig::new().await;
        for (number, phases) in (1..).zip(recoveries) {
            let change_server = async {
                for &(cluster, script, time) in phases.iter().chain(&[(ClusterId(1), Script::Echo, 0)]) {
                    rig.server.move_to(cluster);
                    rig.server.follow(script);
                    sleep(time * MS).await;
                }
            };
            let has_recovered = rig.recover(change_server).await.is_some();
            assert_eq!(has_recovered, survives || number < recoveries.len(), "{row}: recovery {number}");
        }
        let end = if survives { SessionEnd::Expired } else { SessionEnd::ClusterReplaced };
        assert_eq!(rig.client.last_end(), Some(end), "{row}");
    }
}

// Rule: S14
#[tokio::test(start_paused = true)]
async fn each_recovery_gives_the_application_a_second_to_drop_its_guards() {
    let rig = Rig::new().await;
    let recovering = rig.client.session().client().expect("recovery is enabled");
    // Each row says for how many milliseconds the application keeps its guard, and when the client warns.
    let table: [(u32, &[u64]); 5] =
        [(999, &[]), (999, &[]), (62_000, &[1, 61]), (999, &[]), (62_000, &[1, 61])];
    for (row, (held_for, warnings)) in table.into_iter().enumerate() {
        let started = Instant::now();
        let guard = recovering.guard();
        let hold_guard = async {
            sleep(held_for * MS).await;
            assert_eq!(*rig.client.states().borrow(), ClientState::Recovering { guards: 1 }, "row {row}");
            assert_eq!(recovering.is_overdue(), !warnings.is_empty(), "row {row}");
            drop(guard);
        };
        assert!(rig.recover(hold_guard).await.is_some(), "row {row}");
        assert_eq!(seconds_until("until the application drops", started), warnings, "row {row}");
    }
}

// Rule: O2
#[tokio::test(start_paused = true)]
async fn each_long_outage_is_logged_once_and_short_ones_do_not_add_up() {
    let rig = Rig::new().await;
    sleep(SECOND).await;
    // Each row says for how many seconds the server is unavailable, and when the client warns.
    let table: [(u32, &[u64]); 6] = [(3, &[]), (3, &[]), (20, &[5]), (3, &[]), (20, &[5]), (20, &[5])];
    for (row, (outage, warnings)) in table.into_iter().enumerate() {
        let started = Instant::now();
        rig.server.follow(Script::HangsUp);
        rig.server.disconnect();
        sleep(outage * SECOND).await;
        assert_eq!(seconds_until("has a leader again", started), [0; 0], "row {row}");
        rig.server.follow(Script::Echo);
        sleep(SECOND).await;
        assert_eq!(seconds_until("unable to reach a leader", started), warnings, "row {row}");
        assert_eq!(seconds_until("has a leader again", started).len(), warnings.len(), "row {row}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_number_of_resent_commands_carries_over_to_each_new_session() {
    let rig = Rig::new().await;
    rig.server.follow(Script::Silent);
    for expected in 1..=3 {
        rig.client.session().submit_detached("command".into());
        sleep(SECOND).await;
        rig.server.disconnect();
        sleep(SECOND).await;
        assert_eq!(rig.client.retries(), expected, "before the recovery");
        assert!(rig.recover(async {}).await.is_some());
        assert_eq!(rig.client.retries(), expected, "after the recovery");
    }
}

#[tokio::test(start_paused = true)]
async fn a_timer_thread_that_cannot_start_is_reported_only_once() {
    let rig = Rig::new().await;
    let session = rig.client.session();
    for occurrence in 1..=3 {
        session.sleep_until(session.now() + SECOND).await;
        assert_eq!(logged("can't start a timer thread").len(), 1, "after sleep {occurrence}");
    }
}
