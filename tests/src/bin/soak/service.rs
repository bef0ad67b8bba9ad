//! The service that the soak test runs. It has two clients and one job for each type of handle. Each job runs
//! repeatedly, and every second run is canceled partway through.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use atomix::Atomix;
use atomix::collections::queue::QueueSettings;
use atomix::coordination::group::{Task, Tasks};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::Result;

const PAUSE: Duration = Duration::from_millis(250);
/// Time limit of a run that is not meant to be cancelled.
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone)]
pub(crate) struct Service {
    ada: Atomix,
    bob: Atomix,
    jobs: Arc<Mutex<BTreeMap<&'static str, Counts>>>,
}

#[derive(Default)]
struct Counts {
    done: u64,
    cancelled: u64,
    failed: u64,
    last_error: String,
    last_done: Option<Instant>,
}

#[derive(Serialize, Deserialize)]
struct Double(u64);

impl Task for Double {
    const NAME: &'static str = "double";
    type Output = u64;
}

impl Service {
    pub(crate) async fn start(servers: &[String]) -> Result<Self> {
        let connect = || Atomix::builder().wait_for_recovery().connect(servers.to_vec());
        let service = Service { ada: connect().await?, bob: connect().await?, jobs: Arc::default() };
        service.repeat("burst", 20 * PAUSE, burst);
        service.repeat("map", PAUSE, map);
        service.repeat("sets", PAUSE, sets);
        service.repeat("variables", PAUSE, variables);
        service.repeat("queues", PAUSE, queues);
        service.repeat("locks", PAUSE, locks);
        service.repeat("election", PAUSE, election);
        service.repeat("barriers", PAUSE, barriers);
        service.repeat("group", PAUSE, group);
        service.repeat("topic", PAUSE, topic);
        service.repeat("bus", PAUSE, bus);
        service.follow().await?;
        Ok(service)
    }

    /// Starts what lasts for the whole run: a view, a stream and a worker.
    async fn follow(&self) -> Result {
        let map = self.bob.map::<u64, String>("/documents").await?;
        let view = map.view().await?;
        let mut changes = map.watch().await?.resubscribing();
        tokio::spawn(async move { while view.changed().await.is_ok() {} });
        tokio::spawn(async move { while changes.next().await.is_ok() {} });
        let tasks = self.bob.task_queue::<u64>("/tasks", QueueSettings::default()).await?;
        tokio::spawn(async move { tasks.work(async |_| Ok::<(), ()>(())).await });
        Ok(())
    }

    fn repeat<F>(&self, name: &'static str, pause: Duration, job: fn(Atomix, Atomix, u64) -> F)
    where
        F: Future<Output = Result> + Send + 'static,
    {
        let service = self.clone();
        service.counts().insert(name, Counts::default());
        tokio::spawn(async move {
            let mut usual = Duration::ZERO;
            for run in 0_u64.. {
                // The cancelled runs end after 0, 1, 2 and up to 16 seventeenths of the time that the last
                // whole run took.
                let limit = if run % 2 == 0 { TIMEOUT } else { usual.mul_f64((run / 2 % 17) as f64 / 17.0) };
                let begun = Instant::now();
                let ended = timeout(limit, job(service.ada.clone(), service.bob.clone(), run)).await;
                if let Some(counts) = service.counts().get_mut(name) {
                    match ended {
                        Ok(Ok(())) => {
                            (counts.done, counts.last_done, usual) =
                                (counts.done + 1, Some(begun), begun.elapsed())
                        }
                        Ok(Err(error)) => {
                            (counts.failed, counts.last_error) = (counts.failed + 1, error.to_string())
                        }
                        Err(_) if limit == TIMEOUT => {
                            (counts.failed, counts.last_error) = (counts.failed + 1, "it hangs".into())
                        }
                        Err(_) => counts.cancelled += 1,
                    }
                }
                sleep(pause).await;
            }
        });
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<&'static str, Counts>> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn totals(&self) -> String {
        let sum = |count: fn(&Counts) -> u64| self.counts().values().map(count).sum::<u64>();
        let [done, cancelled, failed] =
            [sum(|job| job.done), sum(|job| job.cancelled), sum(|job| job.failed)];
        let tasks = tokio::runtime::Handle::current().metrics().num_alive_tasks();
        format!("{done} runs done, {cancelled} cancelled, {failed} failed; {tasks} tasks")
    }

    pub(crate) fn report(&self) -> String {
        let mut report = String::new();
        for (name, Counts { done, cancelled, failed, last_error, .. }) in self.counts().iter() {
            let _ = writeln!(
                report,
                "{name:10} {done:6} done {cancelled:6} cancelled {failed:4} failed {last_error}"
            );
        }
        report
    }

    /// Returns the jobs that have not completed a run in the last two minutes.
    pub(crate) fn stalled(&self) -> Vec<&'static str> {
        let is_recent = |done: Instant| done.elapsed() < Duration::from_secs(120);
        self.counts()
            .iter()
            .filter(|(_, job)| !job.last_done.is_some_and(is_recent))
            .map(|(name, _)| *name)
            .collect()
    }
}

async fn burst(ada: Atomix, _: Atomix, run: u64) -> Result {
    let map = ada.map::<u64, u64>("/visits").await?;
    let calls = Vec::from_iter((0..2_500).map(|key| (map.put(&key, &run), map.get(&key))));
    for (write, read) in calls {
        write.await?;
        read.await?;
    }
    Ok(())
}

async fn map(ada: Atomix, bob: Atomix, run: u64) -> Result {
    let ours = ada.map::<u64, String>("/documents").await?;
    let theirs = bob.map::<u64, String>("/documents").await?;
    let mut changes = theirs.watch_key(&(run % 8)).await?;
    let view = theirs.view().await?;
    ours.put_for(&(run % 8), &format!("{run:60000}"), TIMEOUT).await?;
    changes.next().await?;
    view.refresh().await?;
    theirs.update(&99, |text| text.xor(Some(String::new()))).await?;
    ours.range(..).limit(2).all().await?;
    // Each run looks at a resource that nothing has written.
    ada.map::<u64, u64>(&format!("/users/{run}")).await?.get(&run).await?;
    Ok(())
}

async fn sets(ada: Atomix, bob: Atomix, run: u64) -> Result {
    let set = ada.set::<u64>("/online").await?.with_ttl(4 * PAUSE);
    let mut changes = bob.set::<u64>("/online").await?.watch().await?;
    set.add(&run).await?;
    changes.next().await?;
    let services = bob.multimap::<u64, u64>("/services").await?.with_ttl(4 * PAUSE);
    services.put(&(run % 3), &run).await?;
    services.get(&(run % 3)).await?;
    Ok(())
}

async fn variables(ada: Atomix, bob: Atomix, run: u64) -> Result {
    let mut values = bob.value::<u64>("/value").await?.watch().await?;
    ada.value::<u64>("/value").await?.set(&run).await?;
    while values.next().await? != Some(run) {}
    ada.long("/long").await?.increment_and_get().await?;
    bob.ids("/ids").await?.next_id().await?;
    Ok(())
}

async fn queues(ada: Atomix, bob: Atomix, run: u64) -> Result {
    ada.queue::<u64>("/queue").await?.push(&run).await?;
    let queue = bob.queue::<u64>("/queue").await?;
    while queue.pop().await?.is_some() {}
    ada.task_queue::<u64>("/tasks", QueueSettings::default()).await?.submit_and_wait(&run).await?;
    Ok(())
}

async fn locks(ada: Atomix, bob: Atomix, run: u64) -> Result {
    let path = format!("/locks/{run}");
    let guard = ada.lock(&path).await?.lock().await?;
    let next = tokio::spawn(bob.lock(&path).await?.lock());
    ada.long("/guarded").await?.fenced(&guard).increment_and_get().await?;
    drop(guard);
    next.await??.unlock().await?;
    let _reader = ada.read_write_lock("/shared").await?.read().await?;
    let _permit = bob.semaphore("/semaphore", 2).await?.acquire(2).await?;
    Ok(())
}

async fn election(ada: Atomix, bob: Atomix, _: u64) -> Result {
    let mut first = ada.election("/election").await?.on_election().await?;
    let election = bob.election("/election").await?;
    let mut second = election.on_election().await?;
    let mut leaders = election.watch().await?;
    first.next().await?.resign().await?;
    let _leadership = second.next().await?;
    leaders.next().await?;
    Ok(())
}

async fn barriers(ada: Atomix, bob: Atomix, run: u64) -> Result {
    let path = format!("/barriers/{run}");
    let ours = ada.barrier(&path, 2).await?;
    let theirs = bob.barrier(&path, 2).await?;
    tokio::try_join!(ours.wait(), theirs.wait())?;
    let latch = ada.latch("/latch", 1).await?;
    tokio::try_join!(latch.wait(), async { latch.count_down(1).await })?;
    ada.delete("/latch").await?;
    Ok(())
}

async fn group(ada: Atomix, bob: Atomix, run: u64) -> Result {
    let ours = ada.group::<u64>("/group").await?;
    let theirs = bob.group::<u64>("/group").await?;
    let _changes = ours.on_change().await?;
    let members = ours.view().await?;
    let id = theirs.join_with(&run).await?.id().to_owned();
    let member = members.get(&id)?.ok_or("a view lacks a member whose join has completed")?;
    let serving = theirs.serve(Tasks::new().on(async |Double(number)| 2 * number));
    let execution = async {
        // The servers answer this after they know which tasks the member serves.
        theirs.members().await?;
        member.execute(&Double(run)).await
    };
    tokio::select! {
        biased;
        ended = serving => Err(format!("the member serves no more: {ended:?}").into()),
        doubled = execution => Ok(doubled.map(drop)?),
    }
}

async fn topic(ada: Atomix, bob: Atomix, run: u64) -> Result {
    let mut messages = bob.topic::<u64>("/topic").await?.on_message().await?;
    ada.topic::<u64>("/topic").await?.publish(&run).await?;
    while messages.next().await? != run {}
    Ok(())
}

async fn bus(ada: Atomix, bob: Atomix, run: u64) -> Result {
    let ours = ada.bus("/bus").await?;
    let theirs = bob.bus("/bus").await?;
    tokio::try_join!(ours.open("127.0.0.1:0"), theirs.open("127.0.0.1:0"))?;
    let mut consumer = theirs.consumer::<u64, u64>("double").await?;
    let answer = ours.producer("double").send::<u64, u64>(&run);
    consumer.next().await?.reply(&(2 * run))?;
    answer.await?;
    Ok(())
}
