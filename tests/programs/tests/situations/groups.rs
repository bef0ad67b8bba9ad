//! Tests groups and remote execution with real clients and servers.

use std::future::pending;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use atomix::coordination::group::{Task, Tasks};
use atomix::resource::StreamItem;
use atomix::{Atomix, Cluster, DistributedMembershipGroup, GroupMember, Join};
use atomix_sim::{Fault, Result, Simulation};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
/// Nearly the largest command.
const LARGE: usize = (1 << 20) - 200;

#[derive(Serialize, Deserialize)]
enum Job {
    Hang,
    Note(u32),
    Echo(String),
    Return(usize),
}

impl Task for Job {
    const NAME: &'static str = "job";
    type Output = String;
}

/// Joins and serves. Returns the numbers that the member has noted.
async fn work(atomix: &Atomix) -> Result<Arc<Mutex<Vec<u32>>>> {
    let group = atomix.group::<()>("/workers").await?;
    let notes = Arc::<Mutex<Vec<u32>>>::default();
    let noted = notes.clone();
    tokio::spawn(group.serve(Tasks::new().on(move |job: Job| {
        let noted = noted.clone();
        async move {
            match job {
                Job::Hang => pending().await,
                Job::Note(number) => noted.lock().expect("it succeeds").push(number),
                Job::Echo(text) => return text,
                Job::Return(bytes) => return "x".repeat(bytes),
            }
            String::new()
        }
    })));
    _ = group.join().await?;
    Ok(notes)
}

async fn worker(atomix: &Atomix) -> Result<GroupMember> {
    Ok(atomix.group("/workers").await?.members().await?.remove(0))
}

async fn data(atomix: &Atomix, path: &str) -> Result<Vec<String>> {
    let members = atomix.group::<String>(path).await?.members().await?;
    Ok(members.iter().map(GroupMember::data).collect::<Result<_, _>>()?)
}

#[test]
fn a_recovery_undoes_nothing_that_a_second_handle_has_done() {
    Simulation::seeds(0..1).check(|world| {
        world.cluster(1);
        world.processes(["service"], async |process| {
            let atomix = process.atomix().await?;
            let mut handles = Vec::new();
            for path in ["/dropped", "/left", "/changed"] {
                let group = atomix.group::<String>(path).await?;
                _ = group.join_with(&"ready".into()).await?;
                handles.push(group);
            }
            _ = atomix.group::<String>("/dropped").await?.join_with(&"ready".into()).await?;
            atomix.group::<String>("/left").await?.leave().await?;
            atomix.group::<String>("/changed").await?.set_data(&"draining".into()).await?;
            pending().await
        });
        world.run_for(3 * SECOND);
        world.end_session("service");
        world.run_for(10 * SECOND);
        let found = world.complete("observer", 10 * SECOND, async |process| {
            let atomix = process.atomix().await?;
            Ok([
                data(&atomix, "/dropped").await?,
                data(&atomix, "/left").await?,
                data(&atomix, "/changed").await?,
            ])
        });
        assert_eq!(found, [vec!["ready"], vec![], vec!["draining"]]);
    });
}

#[test]
fn a_member_that_serves_before_it_joins_gets_its_first_task_also_after_a_recovery() {
    atomix_programs::simulate(&[], 20, |world| {
        world.coarse_timers();
        world.cluster(1);
        let greeted = std::rc::Rc::new(std::cell::Cell::new(0));
        let count = greeted.clone();
        world.processes(["coordinator"], async move |process| {
            let mut joined = process.atomix().await?.group::<()>("/workers").await?.on_join().await?;
            loop {
                joined.next().await?.execute(&Job::Note(0)).await.expect("the new member serves");
                count.set(count.get() + 1);
            }
        });
        world.run_for(3 * SECOND);
        let workers = ["a", "b", "c"];
        world.processes(workers, async |process| {
            work(&process.atomix().await?).await?;
            pending().await
        });
        world.run_until(10 * SECOND, || greeted.get() == 3);
        for worker in workers {
            world.end_session(worker);
        }
        world.run_until(30 * SECOND, || greeted.get() == 6);
    });
}

#[tokio::test]
async fn a_member_that_leaves_does_not_answer_its_running_task() -> Result {
    let atomix = atomix_sim::atomix().await;
    work(&atomix).await?;
    let running = worker(&atomix).await?.execute(&Job::Hang);
    atomix.group::<()>("/workers").await?.leave().await?;
    assert_eq!(running.await, Err(atomix::GroupError::Lost { may_have_run: true }));
    Ok(())
}

#[test]
fn a_paused_client_that_has_listed_the_members_delays_no_join() {
    Simulation::seeds(0..1).check(|world| {
        world.cluster(1);
        world.processes(["tool"], async |process| {
            let atomix = process.client().session_timeout(60 * SECOND).connect(process.servers()).await?;
            let group = atomix.group::<()>("/web").await?;
            let _list = group.members().await?;
            for _ in 0..100 {
                drop(group.on_change().await?);
            }
            pending().await
        });
        world.run_for(5 * SECOND);
        world.inject("tool", Fault::Pause, 40 * SECOND);
        world.complete("service", 3 * SECOND, async |process| {
            Ok(process.atomix().await?.group::<()>("/web").await?.join().await.map(drop)?)
        });
    });
}

#[tokio::test]
async fn tasks_of_callers_that_gave_up_do_not_block_a_member() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    work(&cluster.client().await?).await?;
    let caller = cluster.client().await?;
    let member = worker(&caller).await?;
    for _ in 0..64 {
        assert!(timeout(SECOND / 30, member.execute(&Job::Hang)).await.is_err());
    }
    let _pending: Vec<_> = (0..400).map(|_| member.execute(&Job::Hang)).collect();
    sleep(SECOND).await;
    caller.close().await?;
    let member = worker(&cluster.client().await?).await?;
    timeout(3 * SECOND, member.execute(&Job::Note(0))).await??;
    Ok(())
}

#[tokio::test]
async fn the_largest_tasks_outputs_and_data_end_no_session() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    for _ in 0..4 {
        work(&cluster.client().await?).await?;
    }
    let caller = cluster.client().await?;
    let members = caller.group::<()>("/workers").await?.members().await?;
    let jobs = [Job::Echo("x".repeat(LARGE))].into_iter().chain((0..40).map(|_| Job::Return(LARGE)));
    let calls: Vec<_> = jobs.zip(members.iter().cycle()).map(|(job, member)| member.execute(&job)).collect();
    for call in calls {
        assert_eq!(call.await?.len(), LARGE);
    }
    let too_large = members[0].execute(&Job::Return(2 << 20)).await;
    assert!(matches!(too_large, Err(atomix::GroupError::NoOutput(_))));
    let mut joined = caller.group::<String>("/large").await?.on_join().await?;
    let _member =
        cluster.client().await?.group::<String>("/large").await?.join_with(&"x".repeat(LARGE)).await?;
    assert_eq!(joined.next().await?.data()?.len(), LARGE);
    Ok(())
}

#[tokio::test]
async fn a_stream_that_lags_tells_of_the_gap_and_goes_on() -> Result {
    let atomix = atomix_sim::atomix().await;
    let group = atomix.group::<String>("/web").await?;
    _ = group.join().await?;
    let mut changes = group.on_change().await?.resubscribing();
    for round in 0..80 {
        group.set_data(&(round % 10).to_string().repeat(LARGE)).await?;
    }
    while !matches!(timeout(SECOND, changes.next()).await??, StreamItem::Gap) {}
    group.leave().await?;
    assert!(changes.next().await?.value().is_some());
    Ok(())
}

/// This test needs threads, and so real time.
#[tokio::test]
async fn a_handler_that_blocks_its_thread_stops_no_other_task() -> Result {
    let cluster = Cluster::dev(1).await?;
    let group: DistributedMembershipGroup = cluster.client().await?.group("/workers").await?;
    let (unblock, blocked) = mpsc::channel::<()>();
    let blocked = Mutex::new(blocked);
    let serving = group.serve(Tasks::new().on(move |job: Job| {
        if matches!(job, Job::Hang) {
            let _ = blocked.lock().unwrap().recv();
        }
        async {
            sleep(Duration::from_millis(1)).await;
            String::new()
        }
    }));
    let serving = std::thread::spawn(|| serving.join());
    let member = group.join().await?;
    let blocking = member.execute(&Job::Hang);
    timeout(60 * SECOND, member.execute(&Job::Note(0))).await??;
    drop(unblock);
    blocking.await?;
    member.execute(&Job::Note(1)).await?;
    cluster.client().await?.delete_forced("/workers").await?;
    assert!(spawn_blocking(|| serving.join()).await?.is_ok_and(|end| end.is_err()));
    Ok(())
}
