//! `atomix lock`, `atomix semaphore`, `atomix election`, `atomix barrier`, `atomix latch`.

use std::time::Duration;

use atomix::coordination::barrier::{self, DistributedBarrier, Passage};
use atomix::coordination::latch::{self, DistributedCountDownLatch};
use atomix::coordination::semaphore::{self, DistributedSemaphore};
use atomix::coordination::{DistributedLeaderElection, Holder, Permit, ReadGuard, election};
use atomix::resource::encoding::Any;
use atomix::{Atomix, Error, LockGuard, ResourceError, SessionEnd};
use atomix_http::json::Data;
use serde::Serialize;
use serde_json::{Value, json};

use crate::args::{
    self, At, Barrier, Election, Latch, Lock, ResourceQuery, Semaphore, StatusQuery, WaitLimit,
};
use crate::client::session;
use crate::exit::{Exit, Result, bail, ensure, failure, print, say};
use crate::job;
use crate::legacy;
use crate::output::stderr;
use crate::output::text::{WithData, field, or_unreadable};
use crate::resources::holders::{Participants, announced, describe_holders};
use crate::resources::values::typed;
use crate::signals::{Signals, unless_interrupted};

/// How long `election run` waits before it reconnects and rejoins the election.
const PAUSE: Duration = Duration::from_secs(1);

/// Prints either the text or the JSON form of a result.
fn print_form(is_json: bool, (text, json): (String, Value)) {
    if is_json { say!("{json}") } else { say!("{text}") }
}

/// Runs `atomix lock`. Returns the exit code.
pub(crate) async fn run_lock(args: Lock) -> Result<u8> {
    let environment =
        |at: &At, token| vec![("ATOMIX_LOCK_PATH", Some(at.path.clone())), ("ATOMIX_LOCK_TOKEN", token)];
    match args {
        Lock::Run { at, shared: true, wait, job } => {
            let request =
                async |atomix: &Atomix| Ok((share(atomix, &at, &wait).await?, environment(&at, None)));
            job::run(&at, &job, request).await
        }
        Lock::Run { at, shared: false, wait, job } => {
            let request = async |atomix: &Atomix| {
                let guard = lock(atomix, &at, &wait).await?;
                let token = guard.token().to_string();
                Ok((guard, environment(&at, Some(token))))
            };
            job::run(&at, &job, request).await
        }
        Lock::Status(StatusQuery { look: ResourceQuery { at, json }, long }) => {
            let found = session::with(&at.cluster, async |atomix| {
                Ok((inspect(atomix, &at.path).await?, Participants::at(atomix, &at.path).await?))
            });
            let (found, named) = found.await?;
            named.print(json, long, lock_forms(found));
            Ok(Exit::Ok as u8)
        }
    }
}

/// Acquires the lock exclusively, waiting no longer than `wait` allows.
pub(super) async fn lock(atomix: &Atomix, at: &At, wait: &WaitLimit) -> Result<LockGuard> {
    let lock = atomix.lock(&at.path).await?;
    let Some(limit) = wait.limit() else { return Ok(announced(atomix, &at.path, lock.lock()).await?) };
    let guard = announced(atomix, &at.path, lock.try_lock_for(limit)).await?;
    granted(atomix, guard, "lock", at, wait).await
}

/// Acquires a shared lock, waiting no longer than `wait` allows.
pub(super) async fn share(atomix: &Atomix, at: &At, wait: &WaitLimit) -> Result<ReadGuard> {
    let lock = match atomix.read_write_lock(&at.path).await {
        Err(Error::Resource(ResourceError::WrongKind { found, .. })) if found == "lock" => {
            let advice = "to use --shared, choose another path, or wait until no client is using this lock and \
                 then delete it";
            bail!("{} is a lock created by an older version, so it can't be shared; {advice}", at.path)
        }
        lock => lock?,
    };
    let Some(limit) = wait.limit() else { return Ok(announced(atomix, &at.path, lock.read()).await?) };
    let share = announced(atomix, &at.path, lock.try_read_for(limit)).await?;
    granted(atomix, share, "lock", at, wait).await
}

/// Returns the acquired lock or permit. If `grant` is `None` because the request timed out, returns an error
/// that lists the current holders and suggests running `atomix <kind> status`.
async fn granted<G>(
    atomix: &Atomix,
    grant: Option<G>,
    kind: &str,
    At { path, .. }: &At,
    wait: &WaitLimit,
) -> Result<G> {
    if let Some(grant) = grant {
        return Ok(grant);
    }
    let waited = match wait {
        WaitLimit { wait: Some(limit), .. } => format!(" after {} ms", limit.as_millis()),
        _ => String::new(),
    };
    let advice = format!("see `atomix {kind} status {path}`, or wait longer");
    let holders = describe_holders(atomix, path).await.map(|words| format!(": {words}")).unwrap_or_default();
    bail!("{path} is held by another client{waited}{holders}; {advice}")
}

/// Returns a lock's exclusive holder, its number of shared holders and its number of waiters.
async fn inspect(atomix: &Atomix, path: &str) -> Result<(Option<Holder>, u32, u64)> {
    // Avoid opening the lock, which would create it. A lock that doesn't exist is simply free, because the
    // servers keep nothing for a lock that no client has open.
    if atomix.exists(path).await?.is_none() {
        return Ok((None, 0, 0));
    }
    let readers = legacy::readers(atomix, path).await?;
    let lock = atomix.lock(path).await?;
    Ok((lock.holder().await?.filter(|_| readers == 0), readers, lock.queue_len().await?))
}

fn lock_forms((holder, readers, waiting): (Option<Holder>, u32, u64)) -> (String, Value) {
    let state = match holder {
        _ if readers > 0 => format!("shared by {readers}"),
        Some(Holder { session, token }) => format!("held by session {session} with token {token}"),
        None => "free".into(),
    };
    let holder = holder.map(|Holder { session, token }| json!({ "session": session, "token": token }));
    let json = json!({ "holder": holder, "shared": readers, "waiting": waiting });
    (format!("{state}, {waiting} waiting"), json)
}

/// Runs `atomix semaphore`. Returns the exit code.
pub(crate) async fn run_semaphore(args: Semaphore) -> Result<u8> {
    match args {
        Semaphore::Run { at, permits, take, wait, job } => {
            let request = async |atomix: &Atomix| {
                let semaphore = atomix.semaphore(&at.path, permits).await?;
                let permit = acquire(atomix, &semaphore, take, &at, &wait).await?;
                Ok((permit, vec![("ATOMIX_SEMAPHORE_PATH", Some(at.path.clone()))]))
            };
            job::run(&at, &job, request).await
        }
        Semaphore::Set { at: At { path, cluster }, permits } => {
            let former = session::with(&cluster, async |atomix| {
                Ok(atomix.semaphore_as_is(&path, permits).await?.set_permits(permits).await?)
            });
            let former = former.await?;
            say!("{former}");
            Ok(Exit::Ok as u8)
        }
        Semaphore::Status(StatusQuery { look: ResourceQuery { at, json }, long }) => {
            let found = at.status(async |semaphore: DistributedSemaphore| Ok(semaphore.inspect().await?));
            let (found, named) = found.await?;
            named.print(json, long, semaphore_forms(found));
            Ok(Exit::Ok as u8)
        }
    }
}

/// Acquires `count` permits, waiting no longer than `wait` allows.
pub(super) async fn acquire(
    atomix: &Atomix,
    semaphore: &DistributedSemaphore,
    count: u32,
    at: &At,
    wait: &WaitLimit,
) -> Result<Permit> {
    let permit = match wait.limit() {
        Some(limit) => announced(atomix, &at.path, semaphore.try_acquire_for(count, limit)).await?,
        None => Some(announced(atomix, &at.path, semaphore.acquire(count)).await?),
    };
    granted(atomix, permit, "semaphore", at, wait).await
}

fn semaphore_forms(found: Option<semaphore::Inspection>) -> (String, Value) {
    let Some(semaphore::Inspection { permits, available, waiting, holders }) = found else {
        return ("unused".into(), Value::Null);
    };
    let mut text = format!("{available} of {permits} permits free, {waiting} waiting");
    for (session, held) in &holders {
        text += &format!("\nsession {} holds {held}", session.0);
    }
    let holders: Vec<Value> =
        holders.iter().map(|(session, held)| json!({ "session": session.0, "permits": held })).collect();
    (text, json!({ "permits": permits, "available": available, "waiting": waiting, "holders": holders }))
}

/// Runs `atomix election`. Returns the exit code.
pub(crate) async fn run_election(args: Election) -> Result<u8> {
    match args {
        Election::Run { at, data, json, job } => {
            let data = data.map(|data| typed(&data, json)).transpose()?;
            campaign(&at, data.as_ref(), &job).await
        }
        Election::Status(StatusQuery { look: ResourceQuery { at, json }, long }) => {
            let (found, named) = at.status(inspect_election).await?;
            let vacant = election::Inspection { leader: None, candidates: Vec::new() };
            let (found, data) = found.unwrap_or((vacant, None));
            named.print(json, long, election_forms(&found, data.as_ref()));
            Ok(Exit::Ok as u8)
        }
    }
}

/// Returns the election's leader and candidates, together with that leader's data.
async fn inspect_election(
    election: DistributedLeaderElection,
) -> Result<(election::Inspection, Option<Any>)> {
    loop {
        let (found, leader) = tokio::try_join!(election.inspect(), election.leader_with_data())?;
        // Retry if the leader changed between the two queries.
        if found.leader.map(|leader| leader.epoch) == leader.as_ref().map(|leader| leader.epoch()) {
            return Ok((found, leader.and_then(|leader| leader.data().transpose()).map(or_unreadable)));
        }
    }
}

/// Runs the command while this process is the elected leader. Rejoins the election if the leadership or the
/// session is lost.
async fn campaign(at: &At, data: Option<&Any>, job: &args::Job) -> Result<u8> {
    let mut signals = Signals::to_pass_on(at.cluster.exit_with_stdin)?;
    let mut has_connected = false;
    loop {
        // Start each attempt without a client. If we kept the previous one, its lost session would make a
        // permanent failure, such as a denied connection, look like a reason to retry.
        let mut client: Option<Atomix> = None;
        let request = async |atomix: &Atomix| {
            client = Some(atomix.clone());
            let election = atomix.election(&at.path).await?;
            let mut elections = match data {
                Some(data) => election.on_election_with(data).await?,
                None => election.on_election().await?,
            };
            let leadership = announced(atomix, &at.path, elections.next()).await?;
            let epoch = leadership.epoch().to_string();
            let path = at.path.clone();
            Ok((leadership, vec![("ATOMIX_EPOCH", Some(epoch)), ("ATOMIX_ELECTION_PATH", Some(path))]))
        };
        let result = job::run_with(&mut signals, at, job, request).await;
        has_connected |= client.is_some();
        let session_end = client.as_ref().and_then(Atomix::session_end);
        let is_over = session_end.is_some_and(|end| end != SessionEnd::Closed);
        let failure = match result {
            Err(failure) if signals.has_received || !has_connected => return Err(failure),
            Err(failure) if is_over || matches!(failure.exit, Exit::LockLost | Exit::Unreachable) => failure,
            ended => return ended,
        };
        stderr::tell(format_args!(
            "{failure}; this process will rejoin the election when it can reach the cluster"
        ));
        if tokio::time::timeout(PAUSE, signals.next()).await.is_ok() {
            bail!(Interrupted, "interrupted");
        }
    }
}

#[derive(Serialize)]
struct ElectionStatus {
    leader: Option<WithData<election::Leader>>,
    candidates: Vec<atomix::SessionId>,
}

fn election_forms(found: &election::Inspection, data: Option<&Any>) -> (String, ElectionStatus) {
    let state =
        found.leader.map(|leader| format!("session {} leads with epoch {}", leader.session, leader.epoch));
    let mut text = format!("{}, {} waiting", state.unwrap_or("no leader".into()), found.candidates.len());
    if let Some(data) = data {
        text += &format!("\ndata: {}", field(data, false));
    }
    let leader = found.leader.map(|fields| WithData { fields, data: data.cloned().map(Data) });
    let json = ElectionStatus { leader, candidates: found.candidates.clone() };
    (text, json)
}

/// Runs `atomix barrier`.
pub(crate) async fn run_barrier(args: Barrier) -> Result {
    match args {
        Barrier::Wait { look, parties, wait } => arrive(look, parties, wait).await,
        Barrier::Status(StatusQuery { look: ResourceQuery { at, json }, long }) => {
            let (found, named) =
                at.status(async |barrier: DistributedBarrier| Ok(barrier.inspect().await?)).await?;
            let forms = found.map(|barrier::Inspection { parties, waiting }| {
                (
                    format!("{waiting} of {parties} parties waiting"),
                    json!({ "parties": parties, "waiting": waiting }),
                )
            });
            named.print(json, long, forms.unwrap_or(("unused".into(), Value::Null)));
            Ok(())
        }
    }
}

async fn arrive(look: ResourceQuery, parties: u32, wait: Option<Duration>) -> Result {
    let ResourceQuery { at: At { path, cluster }, json } = look;
    session::with(&cluster, async |atomix| {
        let barrier = atomix.barrier(&path, parties).await?;
        let arrival = pass(&barrier, &path, parties, wait);
        // Catch interrupts so that this party leaves the barrier immediately, instead of when its session
        // expires.
        let Passage { round, is_last } = unless_interrupted(announced(atomix, &path, arrival)).await?;
        let text = format!("round {}{}", round.0, if is_last { ", last to arrive" } else { "" });
        print_form(json, (text, json!({ "round": round.0, "last": is_last })));
        Ok(())
    })
    .await
}

/// Waits at the barrier for the other parties, for at most `wait`.
pub(super) async fn pass(
    barrier: &DistributedBarrier,
    path: &str,
    parties: u32,
    wait: Option<Duration>,
) -> Result<Passage> {
    let Some(limit) = wait else { return Ok(barrier.wait().await?) };
    let advice = "every party that was waiting must wait at the barrier again";
    let late = failure!("not all {parties} parties of {path} arrived in time: {advice}");
    barrier.wait_for(limit).await?.ok_or(late)
}

/// Runs `atomix latch`.
pub(crate) async fn run_latch(args: Latch) -> Result {
    match args {
        Latch::CountDown { latch: args::LatchAt { at, count }, by } => {
            let count_down = async |atomix: &Atomix| {
                Ok(atomix.latch(&at.path, count).await?.count_down(by).await.map(print)?)
            };
            session::with(&at.cluster, count_down).await
        }
        Latch::Status(StatusQuery { look: ResourceQuery { at, json }, long }) => {
            let found = at.status(async |latch: DistributedCountDownLatch| Ok(latch.inspect().await?));
            let (found, named) = found.await?;
            let forms = found.map(|latch::Inspection { count, left, waiting }| {
                let text = format!("{left} of {count} left, {waiting} waiting");
                (text, json!({ "count": count, "left": left, "waiting": waiting }))
            });
            let forms = forms.unwrap_or(("unused".into(), Value::Null));
            // Without `--long`, the JSON must stay exactly as older releases printed it.
            if json && !long {
                print_form(json, forms)
            } else {
                named.print(json, long, forms)
            }
            Ok(())
        }
        Latch::Wait { latch, wait } => {
            session::with(&latch.at.cluster, async |atomix| await_latch(atomix, &latch, wait).await).await
        }
    }
}

/// Waits for the latch to open, for at most `wait`.
pub(super) async fn await_latch(
    atomix: &Atomix,
    args::LatchAt { at, count }: &args::LatchAt,
    wait: Option<Duration>,
) -> Result {
    let latch = atomix.latch(&at.path, *count).await?;
    let Some(limit) = wait else { return Ok(announced(atomix, &at.path, latch.wait()).await?) };
    let is_open = announced(atomix, &at.path, latch.wait_for(limit)).await?;
    ensure(is_open, format!("{} did not open in time", at.path))
}

#[cfg(test)]
mod tests {
    use atomix::SessionId;

    use super::*;

    #[test]
    fn both_forms_of_a_lock_have_the_same_content() {
        let holder = Holder { session: SessionId(3), token: 12.into() };
        for (found, text, holder) in [
            (
                (Some(holder), 0, 2),
                "held by session 3 with token 12, 2 waiting",
                json!({ "session": 3, "token": 12 }),
            ),
            ((None, 0, 0), "free, 0 waiting", Value::Null),
            ((None, 3, 1), "shared by 3, 1 waiting", Value::Null),
        ] {
            let json = json!({ "holder": holder, "shared": found.1, "waiting": found.2 });
            assert_eq!(lock_forms(found), (text.into(), json));
        }
    }

    #[test]
    fn both_forms_of_a_semaphore_have_the_same_content() {
        let holders = vec![(SessionId(3), 3)];
        let found = semaphore::Inspection { permits: 5, available: 2, waiting: 1, holders };
        let holders = json!([{ "session": 3, "permits": 3 }]);
        let json = json!({ "permits": 5, "available": 2, "waiting": 1, "holders": holders });
        let text = "2 of 5 permits free, 1 waiting\nsession 3 holds 3";
        assert_eq!(semaphore_forms(Some(found)), (text.into(), json));
        assert_eq!(semaphore_forms(None), ("unused".into(), Value::Null));
    }

    #[test]
    fn both_forms_of_an_election_have_the_same_content() {
        let leader = Some(election::Leader { session: SessionId(3), epoch: 12.into() });
        let led = election::Inspection { leader, candidates: vec![SessionId(4), SessionId(9)] };
        let json = json!({ "leader": { "session": 3, "epoch": 12 }, "candidates": [4, 9] });
        let forms = |found| {
            let (text, status) = election_forms(found, None);
            (text, json!(status))
        };
        assert_eq!(forms(&led), ("session 3 leads with epoch 12, 2 waiting".into(), json));
        let (_, status) = election_forms(&led, Some(&Any::Unsigned(u128::MAX)));
        let line = crate::output::clients::json_line(&status);
        assert!(line.contains(&format!(r#""data":{}"#, u128::MAX)), "{line}");
        let vacant = election::Inspection { leader: None, candidates: Vec::new() };
        let json = json!({ "leader": null, "candidates": [] });
        assert_eq!(forms(&vacant), ("no leader, 0 waiting".into(), json));
    }
}
