//! Checks that every call finishes when its session is lost, and that its error correctly reports whether it
//! took effect. The handle must work again after session recovery.
//!
//! A single outage hits all rows at the same time. Each row runs many times, so that it is stopped at each of
//! its await points and under each of the client's recovery modes.

use std::rc::Rc;
use std::time::Duration;

use atomix::{Atomix, AtomixBuilder, ClientState};
use tokio::sync::OnceCell;
use tokio::time::{sleep, timeout};

use crate::contract::frame::{
    Background, Call, Kind, OUTAGE, Outcome, PATIENCE, Row, Stage, Table, Trial, Verdict, run_costly_line,
};

/// Time for which a guard keeps a client between two sessions.
const GAP: Duration = Duration::from_millis(500);

/// What a client does when its session has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Client {
    Ends,
    Recovers,
    WaitsForRecovery,
}

impl Client {
    const ALL: [Client; 3] = [Client::Ends, Client::Recovers, Client::WaitsForRecovery];

    fn set(self, builder: AtomixBuilder) -> AtomixBuilder {
        let builder = builder.session_timeout(Duration::from_secs(1));
        match self {
            Client::Ends => builder.end_with_session(),
            Client::Recovers => builder,
            Client::WaitsForRecovery => builder.wait_for_recovery(),
        }
    }
}

/// A call that is ready for the outage.
struct Case {
    trial: Trial,
    client: Client,
    /// The call, and the number of its steps so far. `None` if it begins after the end of the session.
    begun: Option<(Call, usize)>,
    /// The contents before the call.
    before: String,
}

#[test]
fn lost_session() {
    run_costly_line("lost_session", 0, async |stage| {
        for group in stage.groups() {
            let mut preparing = Vec::new();
            for table in group {
                let prepare = |client| Background::spawn(prepare_table(stage.clone(), table.clone(), client));
                preparing.extend(Client::ALL.map(prepare));
            }
            let (mut cases, mut guards) = (Vec::new(), Vec::new());
            for table in preparing {
                let (more, guard) = table.join().await;
                cases.extend(more);
                guards.push(guard);
            }
            stage.cut_off().await;
            let witness = Rc::new(OnceCell::new());
            let check = |case: Case| {
                (case.trial.row.name(), Background::spawn(case.check(stage.clone(), witness.clone())))
            };
            for (row, check) in Vec::from_iter(cases.into_iter().map(check)) {
                stage.record(&row, check.join().await);
            }
        }
    });
}

/// Returns the cases of a table in a new client, and a task that keeps a recovering client between two
/// sessions for a while.
async fn prepare_table(
    stage: Stage,
    table: Rc<Table>,
    client: Client,
) -> (Vec<Case>, Option<Background<()>>) {
    let atomix = stage.connect(|builder| client.set(builder)).await;
    let mut cases = Vec::new();
    for row in &table.rows {
        let prepared = prepare_row(&stage, &table, row, (client, &atomix), &mut cases).await;
        stage.record(&row.name(), prepared);
    }
    if client != Client::Recovers {
        return (cases, None);
    }
    let lock = atomix.lock(&format!("/guards/{}", stage.process.random(0..u64::MAX))).await.expect("a lock");
    let guard = lock.lock().await.expect("a guard");
    let hold = async move {
        session_ends(&atomix).await;
        sleep(GAP).await;
        drop(guard);
    };
    (cases, Some(Background::spawn(hold)))
}

async fn prepare_row(
    stage: &Stage,
    table: &Rc<Table>,
    row: &Row,
    (client, atomix): (Client, &Atomix),
    cases: &mut Vec<Case>,
) -> Verdict {
    let begin = async || {
        let trial = stage.begin(table, row, atomix).await?;
        let before = if row.kind == Kind::Writes { trial.contents().await? } else { String::new() };
        Verdict::Ok(Case { trial, client, begun: None, before })
    };
    cases.push(begin().await?);
    if client == Client::WaitsForRecovery {
        // A call that has begun may hold a guard. While the client has one, no command waits for the next
        // session.
        return Ok(());
    }
    // After an even number of steps, the next poll sends the call's next request.
    for steps in (0..).step_by(2) {
        let case = begin().await?;
        let mut call = case.trial.call();
        match call.advance(steps).await {
            None => cases.push(Case { begun: Some((call, steps)), ..case }),
            Some(Outcome::Waits) if row.kind == Kind::Waits => {
                cases.push(Case { begun: Some((call, steps)), ..case });
                break;
            }
            Some(outcome) => return case.trial.expect_usual(outcome, "the call before the outage"),
        }
    }
    Ok(())
}

async fn session_ends(atomix: &Atomix) {
    let has_ended =
        |state: &ClientState| matches!(state, ClientState::Recovering { .. } | ClientState::Ended);
    let _ = atomix.states().wait_for(has_ended).await;
}

impl Case {
    async fn check(mut self, stage: Stage, witness: Rc<OnceCell<Atomix>>) -> Verdict {
        // Some waits go on in the next session, such as that of a worker.
        let may_go_on = self.trial.row.kind == Kind::Waits && self.client != Client::Ends;
        let limit = if may_go_on { 2 * GAP } else { PATIENCE };
        let has_begun = self.begun.is_some();
        let call = async {
            match self.begun.take() {
                Some((mut call, steps)) => {
                    (call.finish_within(OUTAGE + limit).await, format!("at step {steps}"))
                }
                None => {
                    let _ = timeout(OUTAGE + PATIENCE, session_ends(&self.trial.input.atomix)).await;
                    if self.client == Client::Ends {
                        // A bus works beside the session, and closes a moment after it.
                        self.trial.settle().await;
                    }
                    (self.trial.call().finish_within(limit).await, "before the call".into())
                }
            }
        };
        let ((outcome, moment), ()) = tokio::join!(call, sleep(OUTAGE + 4 * GAP));
        let is_allowed = match &outcome {
            Outcome::Succeeds(()) => true,
            Outcome::Fails(_) if self.client == Client::WaitsForRecovery => false,
            // A call that begins without a session sends nothing.
            Outcome::Fails(error) => has_begun || error.is_not_done(),
            Outcome::Panics(_) => false,
            Outcome::Waits => may_go_on,
        };
        let verdict = async {
            if !is_allowed {
                return Err(format!("the call {outcome}"));
            }
            self.tells_the_truth(&outcome, witness.get_or_init(|| stage.connect(|client| client)).await)
                .await?;
            self.works_again().await
        };
        verdict.await.map_err(|finding| {
            format!("if a client that {:?} loses its session {moment}, {finding}", self.client)
        })
    }

    async fn tells_the_truth(&self, outcome: &Outcome, witness: &Atomix) -> Verdict {
        if self.trial.row.kind != Kind::Writes {
            return Ok(());
        }
        let after = self.trial.open_in(witness).await?.contents().await?;
        let is_true = match outcome {
            Outcome::Succeeds(()) => after != self.before,
            _ if outcome.is_not_done() => after == self.before,
            _ => true,
        };
        if !is_true {
            return Err(format!("the call {outcome}, and the contents go from {} to {after}", self.before));
        }
        Ok(())
    }

    async fn works_again(&self) -> Verdict {
        if self.client == Client::Ends {
            return Ok(());
        }
        self.trial
            .input
            .atomix
            .session()
            .await
            .map_err(|error| format!("the client does not recover: {error}"))?;
        self.trial.works("a call after the recovery").await?;
        self.trial.expect_no_claims("after the recovery").await
    }
}
