//! A Rust client that competes for the lock, submits the tasks, and intervenes as an operator.

use std::time::Duration;

use atomix::{Atomix, QueueSettings, Revocation};
use atomix_sim::{Process, Result, now};
use tokio::time::{sleep, timeout};

use crate::caller::{ELECTION, LOCK, TASKS};
use crate::model::{Model, Phase, WHOLE};

/// Rate of the fastest clock.
pub(crate) const FASTEST: f64 = 1.05;
/// The patience of the queue. A paused worker exceeds it.
const PATIENCE: Duration = Duration::from_secs(4);

pub(crate) async fn run(process: &Process, model: &Model) -> Result {
    let atomix = process.atomix().await?;
    let settings = QueueSettings::default().patience(PATIENCE).backoff(Duration::ZERO, Duration::ZERO);
    let tasks = atomix.task_queue::<u64>(TASKS, settings).await?;
    let pause = || sleep(Duration::from_millis(process.random(0..1_500)));
    let submit = async {
        while model.phase() != Phase::Rest {
            let _ = tasks.submit(&process.random(0..1_000)).await;
            pause().await;
        }
    };
    let contend = async {
        while model.phase() != Phase::Rest {
            let _ = timeout(Duration::from_secs(10), hold(&atomix, model)).await;
            pause().await;
            if model.phase() == Phase::Faults && process.random(0..3) == 0 {
                let _ = intervene(process, &atomix, model).await;
            }
        }
    };
    tokio::join!(submit, contend);
    Ok(())
}

async fn hold(atomix: &Atomix, model: &Model) -> Result {
    let guard = atomix.lock(LOCK).await?.lock().await?;
    let reliance = model.acquire(LOCK.into(), "rival".into(), WHOLE, Some(guard.token().into()));
    model.rely(reliance, now() + guard.valid_for().div_f64(FASTEST));
    model.release(reliance);
    Ok(guard.unlock().await?)
}

async fn intervene(process: &Process, atomix: &Atomix, model: &Model) -> Result {
    let path = [LOCK, ELECTION][process.random(0..2) as usize];
    let participants = atomix.participants_at(path).await?;
    let Some(session) = participants.first().map(|holder| holder.client.session) else { return Ok(()) };
    model.targeted.borrow_mut().insert(session.0);
    match process.random(0..4) {
        0 => drop(atomix.end_session(session).await?),
        1 => drop(atomix.revoke(path, Revocation::new().session(session).grace(Duration::ZERO)).await?),
        _ => drop(
            atomix.revoke(path, Revocation::new().session(session).grace(Duration::from_secs(60))).await?,
        ),
    }
    Ok(())
}
