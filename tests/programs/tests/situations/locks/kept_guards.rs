//! Tests applications that ask for a new guard while they still keep one that was lost.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use atomix::{Atomix, ClientState, Cluster, DistributedLeaderElection, Lost, StreamItem};
use atomix_sim::{Result, Simulation};
use futures_core::Stream;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

const PATIENCE: Duration = Duration::from_secs(20);

/// Takes the only server away until all guards are lost. The sessions survive.
async fn outage(cluster: &mut Cluster) -> Result {
    cluster.kill(0).await?;
    sleep(Duration::from_secs(6)).await;
    Ok(cluster.restart(0).await?)
}

async fn server_and_client() -> Result<(Cluster, Atomix)> {
    let cluster = atomix_sim::cluster(1).await?;
    let atomix = cluster.client_builder().connect(cluster.addresses()).await?;
    Ok((cluster, atomix))
}

/// How a program asks for its next leadership.
#[derive(Clone, Copy)]
enum Ask {
    Next,
    Stream,
    NewCandidacy,
}

/// The usual loop. It counts its leaderships.
async fn lead(election: DistributedLeaderElection, ask: Ask, terms: &Cell<u32>) -> Result {
    let mut elections = election.on_election().await?;
    let mut leadership = elections.next().await?;
    loop {
        terms.set(terms.get() + 1);
        leadership.lost().await;
        leadership = match ask {
            Ask::Next => elections.next().await?,
            Ask::Stream => poll_fn(|cx| Pin::new(&mut elections).poll_next(cx)).await.ok_or("no item")??,
            Ask::NewCandidacy => loop {
                match election.on_election().await {
                    Ok(mut elections) => break elections.next().await?,
                    Err(_) => sleep(Duration::from_millis(100)).await,
                }
            },
        };
    }
}

#[tokio::test]
async fn the_next_leadership_follows_an_outage_and_an_eviction() -> Result {
    let (mut cluster, atomix) = server_and_client().await?;
    for (path, ask) in [("/next", Ask::Next), ("/stream", Ask::Stream), ("/new", Ask::NewCandidacy)] {
        let election = atomix.election(path).await?;
        let terms = Cell::new(0);
        let faults = async {
            sleep(Duration::from_secs(1)).await;
            outage(&mut cluster).await?;
            sleep(Duration::from_secs(5)).await;
            assert_eq!(terms.get(), 2, "{path}");
            let leader = election.inspect().await?.leader.ok_or("no leader")?;
            election.evict(leader.epoch).await?;
            sleep(Duration::from_secs(1)).await;
            assert_eq!(terms.get(), 3, "{path}");
            <Result>::Ok(())
        };
        tokio::select! {
            ended = lead(election.clone(), ask, &terms) => ended?,
            checked = faults => checked?,
        }
    }
    Ok(())
}

#[test]
fn a_kept_leadership_holds_up_no_recovery() {
    Simulation::seeds(0..3).check(|world| {
        let ask = [Ask::Next, Ask::Stream, Ask::NewCandidacy][(world.seed() % 3) as usize];
        let terms = Rc::new(Cell::new(0));
        let counted = terms.clone();
        world.cluster(1);
        world.processes(["alice"], async move |process| {
            let atomix = process.atomix().await?;
            let ended = lead(atomix.election("/scheduler").await?, ask, &counted).await;
            panic!("the candidacy has ended: {ended:?}");
        });
        world.run_until(PATIENCE, || terms.get() == 1);
        world.end_session("alice");
        world.run_until(PATIENCE, || terms.get() == 2);
    });
}

#[tokio::test]
async fn a_worker_that_was_valid_at_the_next_call_has_the_time_to_stop() -> Result {
    let atomix = atomix_sim::atomix().await;
    let election = atomix.election("/scheduler").await?;
    let mut elections = election.on_election().await?;
    let leadership = elections.next().await?;
    let (epoch, (stop, stopped)) = (leadership.epoch(), oneshot::channel::<()>());
    tokio::spawn(async move {
        leadership.lost().await;
        stopped.await
    });
    let mut next = Box::pin(elections.next());
    assert!(timeout(Duration::from_secs(1), &mut next).await.is_err());
    election.evict(epoch).await?;
    assert!(timeout(PATIENCE, &mut next).await.is_err(), "the worker still stops");
    drop(stop);
    assert!(timeout(PATIENCE, next).await??.epoch() > epoch);
    Ok(())
}

#[tokio::test]
async fn a_task_does_not_wait_for_its_own_lost_guard() -> Result {
    let (mut cluster, atomix) = server_and_client().await?;
    let semaphore = atomix.semaphore("/slots", 1).await?;
    let shared = atomix.read_write_lock("/file").await?;
    let guard = atomix.lock("/job").await?.lock().await?;
    let permit = semaphore.acquire(1).await?;
    let share = shared.read().await?;
    // Each guard tells of its loss in another way.
    let noticed = async {
        guard.lost().await;
        assert_eq!(permit.run(std::future::pending::<()>()).await, Err(Lost));
        assert_eq!(share.valid_for(), Duration::ZERO);
    };
    tokio::join!(outage(&mut cluster), noticed).0?;
    // The first handle of the lock is gone. The second one knows its guard.
    let next = timeout(PATIENCE, atomix.lock("/job").await?.lock()).await??;
    assert!(next.token() > guard.token());
    let _permit = timeout(PATIENCE, semaphore.acquire(1)).await??;
    let _writer = timeout(PATIENCE, shared.write()).await??;
    drop((guard, permit, share));
    assert!(atomix.lock("/job").await?.try_lock().await?.is_none(), "the old guard has freed the new grant");
    Ok(())
}

#[tokio::test]
async fn the_lost_guard_of_another_task_still_excludes() -> Result {
    let (mut cluster, atomix) = server_and_client().await?;
    let lock = atomix.lock("/job").await?;
    let (guard, (stop, stopped)) = (lock.lock().await?, oneshot::channel::<()>());
    tokio::spawn(async move {
        guard.lost().await;
        stopped.await
    });
    outage(&mut cluster).await?;
    assert!(lock.try_lock_for(PATIENCE).await?.is_none());
    drop(stop);
    assert!(lock.try_lock_for(PATIENCE).await?.is_some());
    Ok(())
}

#[tokio::test]
async fn a_revoked_lock_stays_until_its_guard_is_dropped() -> Result {
    let atomix = atomix_sim::atomix().await;
    let lock = atomix.lock("/job").await?;
    let guard = lock.lock().await?;
    let operator = atomix.clone();
    tokio::spawn(async move { operator.delete_forced("/job").await });
    guard.lost().await;
    assert!(lock.lock().await.is_err());
    sleep(Duration::from_secs(1)).await;
    assert!(atomix.exists("/job").await?.is_some());
    Ok(())
}

#[test]
fn a_watch_of_the_leader_and_a_new_candidacy_wait_for_the_next_session() {
    Simulation::seeds(0..1).check(|world| {
        let steps = Rc::new(Cell::new(0));
        let counted = steps.clone();
        world.cluster(1);
        world.processes(["alice"], async move |process| {
            let atomix = process.client().wait_for_recovery().connect(process.servers()).await?;
            let election = atomix.election("/scheduler").await?;
            let mut leaders = election.watch().await?.resubscribing();
            assert_eq!(leaders.next().await?, StreamItem::Value(None));
            let kept = election.on_election().await?.next().await?;
            counted.set(1);
            kept.lost().await;
            atomix.states().wait_for(|state| matches!(state, ClientState::Recovering { .. })).await?;
            let epoch = election.on_election().await.expect("it waits").next().await?.epoch();
            while leaders.next().await? != StreamItem::Gap {}
            assert!(epoch > kept.epoch());
            counted.set(2);
            std::future::pending().await
        });
        world.run_until(PATIENCE, || steps.get() == 1);
        world.end_session("alice");
        world.run_until(3 * PATIENCE, || steps.get() == 2);
    });
}

#[test]
fn errors_name_the_line_that_took_a_kept_guard() {
    Simulation::seeds(0..1).check(|world| {
        let steps = Rc::new(Cell::new(0));
        let counted = steps.clone();
        world.cluster(1);
        world.processes(["alice"], async move |process| {
            let atomix = process.atomix().await?;
            let lock = atomix.lock("/job").await?;
            let slots = atomix.semaphore("/slots", 1).await?;
            let mut elections = atomix.election("/scheduler").await?.on_election().await?;
            drop(elections.next().await?);
            let guard = lock.try_lock_for(PATIENCE).await?;
            let first = line!() - 1;
            let permit = slots.acquire(1).await?;
            let second = line!() - 1;
            let leadership = elections.next().await?;
            let third = line!() - 1;
            counted.set(1);
            atomix.states().wait_for(|state| matches!(state, ClientState::Recovering { .. })).await?;
            sleep(Duration::from_secs(2)).await;
            let kept: [(Box<dyn Send>, _); 3] =
                [(Box::new(guard), first), (Box::new(permit), second), (Box::new(leadership), third)];
            for (_guard, line) in kept {
                let refused = lock.try_lock().await.expect_err("a guard is kept").to_string();
                assert!(refused.contains(&format!("kept_guards.rs:{line}")), "{refused}");
            }
            counted.set(2);
            std::future::pending().await
        });
        world.run_until(PATIENCE, || steps.get() == 1);
        world.end_session("alice");
        world.run_until(PATIENCE, || steps.get() == 2);
    });
}

#[tokio::test]
async fn a_supervisor_that_asks_again_and_again_lets_its_worker_stop() -> Result {
    let atomix = atomix_sim::atomix().await;
    let election = atomix.election("/scheduler").await?;
    let mut elections = election.on_election().await?;
    let leadership = elections.next().await?;
    let (epoch, (flushed, is_flushed)) = (leadership.epoch(), oneshot::channel::<()>());
    tokio::spawn(async move {
        leadership.lost().await;
        drop(is_flushed.await);
    });
    election.evict(epoch).await?;
    for _ in 0..3 {
        assert!(
            timeout(Duration::from_secs(1), elections.next()).await.is_err(),
            "the worker is still stopping"
        );
    }
    drop(flushed);
    Ok(timeout(PATIENCE, elections.next()).await??.resign().await?)
}

#[tokio::test]
async fn an_earlier_ask_lets_its_own_task_stop() -> Result {
    let atomix = atomix_sim::atomix().await;
    let election = atomix.election("/scheduler").await?;
    let mut elections = election.on_election().await?;
    let leadership = elections.next().await?;
    let has_stopped = Cell::new(false);
    let next = async { elections.next().await.map(|_| has_stopped.get()) };
    let stop = async {
        let evicted = election.evict(leadership.epoch()).await;
        leadership.lost().await;
        sleep(Duration::from_secs(1)).await;
        has_stopped.set(true);
        drop(leadership);
        evicted
    };
    assert_eq!(tokio::try_join!(biased; next, stop)?, (true, true), "it leads again before it has stopped");
    Ok(())
}

#[tokio::test]
async fn a_lost_leadership_is_given_up_although_the_program_has_not_looked_at_it() -> Result {
    let atomix = atomix_sim::atomix().await;
    let election = atomix.election("/scheduler").await?;
    let mut elections = election.on_election().await?;
    let kept = elections.next().await?;
    election.evict(kept.epoch()).await?;
    assert!(timeout(PATIENCE, elections.next()).await??.epoch() > kept.epoch());
    Ok(())
}
