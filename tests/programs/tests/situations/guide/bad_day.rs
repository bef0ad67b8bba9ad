//! Runs the guide's example programs with a full quota, a full queue, an unhealthy instance and a rolling
//! deployment. Half of the seeds also add random faults. All work must still get done.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use atomix::queue::TaskOptions;
use atomix::shards::Departure;
use atomix::{
    Atomix, DistributedMap, DistributedTaskQueue, Limit, NotDone, QueueError, ResourceError, Transaction,
};
use atomix_programs::simulate;
use atomix_sim::{Process, Result, World, mark, now};
use tokio::time::sleep;

use super::SECOND;
use super::add_up::add_up;
use super::mailer::Job;
use super::transfer::transfer;
use super::{consumer, mailer};

const QUOTA: u64 = 24_000;
/// Mails in all. About half of them fill the quota.
const MAILS: usize = 24;
const MAIL_BYTES: usize = 2_000;
/// Each address is a group.
const ADDRESSES: usize = 4;
/// What an operator sets while the queue has more.
const CAPACITY: u64 = 6;
/// The mail sender's limit for a second.
const RATE: usize = 5;
/// Without faults, a task reaches its handler within this time.
const DELIVERY: Duration = Duration::from_millis(100);
const AMOUNTS: i64 = 12;
const ACCOUNTS: u32 = 6;
const BALANCE: u64 = 50;
const SHARDS: usize = 16;
const SICK: &str = "old-3";

/// What the world outside the cluster has seen.
#[derive(Default)]
struct Outside {
    /// When each attempt at a mail began, until the first drawn fault.
    attempts: Vec<Duration>,
    has_faults: bool,
    sent: BTreeSet<usize>,
    /// The instance that has last consumed each shard.
    consumers: BTreeMap<String, String>,
    audits: u32,
    slow_commits: u32,
    stopping: BTreeSet<String>,
}

#[derive(Clone, Default)]
struct Shared(Arc<Mutex<Outside>>);

impl Shared {
    fn get(&self) -> MutexGuard<'_, Outside> {
        self.0.lock().expect("no holder has panicked")
    }

    async fn send(self, is_sick: bool, text: String) -> io::Result<()> {
        let mail: usize = text.trim().parse().expect("a mail has its number");
        self.get().note_attempt(mail);
        if is_sick {
            mark("the sick instance fails a mail");
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        sleep(SECOND / 10 * (1 + mail as u32 % 3)).await;
        self.get().sent.insert(mail);
        Ok(())
    }

    async fn consume(self, instance: String, shard: String, offset: u64) -> io::Result<u64> {
        if instance == SICK {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        self.get().consumers.insert(shard, instance);
        sleep(3 * SECOND).await;
        Ok(offset + 1)
    }

    fn are_shards_consumed_by(&self, prefix: &str) -> bool {
        self.get().consumers.values().filter(|name| name.starts_with(prefix)).count() == SHARDS
    }
}

impl Outside {
    fn note_attempt(&mut self, mail: usize) {
        let earlier = mail.checked_sub(ADDRESSES);
        assert!(
            earlier.is_none_or(|earlier| self.sent.contains(&earlier)),
            "mail {mail} overtakes one of its group"
        );
        if self.has_faults {
            return;
        }
        if let Some(first) = self.attempts.len().checked_sub(RATE).map(|first| self.attempts[first]) {
            assert!(now() - first >= SECOND - DELIVERY, "the rate limit is exceeded");
            if now() - first < SECOND + DELIVERY {
                mark("the rate limit is reached");
            }
        }
        self.attempts.push(now());
    }
}

fn submit(
    jobs: &DistributedTaskQueue<Job>,
    mail: usize,
) -> impl Future<Output = std::result::Result<(), QueueError>> {
    let to = format!("user-{}@example.org", mail % ADDRESSES);
    let options = TaskOptions::new().group(&to).key(mail.to_string());
    let submitted = jobs.submit_with(&Job::Mail { to, text: format!("{mail:MAIL_BYTES$}") }, options);
    async { submitted.await.map(drop) }
}

/// Creates the resources, and submits mails up to the quota. Returns their number.
async fn fill(atomix: &Atomix, has_offsets: bool) -> Result<usize> {
    atomix.shards::<String>("/orders", SHARDS as u32).await?;
    let offsets = atomix.map::<String, u64>("/offsets").await?;
    for shard in (0..SHARDS).filter(|_| has_offsets) {
        offsets.put(&shard.to_string(), &0).await?;
    }
    let bank = atomix.map::<u32, u64>("/bank").await?;
    for account in 0..ACCOUNTS {
        bank.put(&account, &BALANCE).await?;
    }
    atomix.task_queue::<i64>("/amounts", Default::default()).await?.submit_all(1..=AMOUNTS).await?;
    let jobs = atomix.task_queue("/mails", Default::default()).await?;
    for mail in 0..MAILS {
        match submit(&jobs, mail).await {
            Err(QueueError::Resource(ResourceError::NotDone(NotDone::OverQuota))) => return Ok(mail),
            submitted => submitted?,
        }
    }
    Err("the mails do not fill the quota".into())
}

/// Limits the queue, and submits the other mails as it finds room.
async fn shop(process: Process, first: usize) -> Result {
    let atomix = process.client().wait_for_recovery().connect(process.servers()).await?;
    let jobs: DistributedTaskQueue<Job> = atomix.get("/mails").await?;
    jobs.configure(jobs.inspect().await?.settings.capacity(CAPACITY)).await?;
    for mail in first..MAILS {
        while let Err(error) = submit(&jobs, mail).await {
            if error == QueueError::Full {
                mark("the queue is full");
            }
            sleep(SECOND).await;
        }
    }
    Ok(())
}

/// Reads all accounts slowly. With a time to decide, it reads them quickly, and then writes them back.
async fn audit(bank: &DistributedMap<u32, u64>, decision: Option<Duration>) -> bool {
    let run = Transaction::run(async |txn| {
        let mut balances = Vec::new();
        for account in 0..ACCOUNTS {
            balances.push((account, bank.within(&txn).get(&account).await?.unwrap_or(0)));
            if decision.is_none() {
                sleep(SECOND / 4).await;
            }
        }
        let sum: u64 = balances.iter().map(|(_, balance)| balance).sum();
        assert_eq!(sum, BALANCE * u64::from(ACCOUNTS), "a closure has seen two states");
        if let Some(decision) = decision {
            sleep(decision).await;
            balances.iter().for_each(|(account, balance)| _ = bank.within(&txn).put(account, balance));
        }
        Ok(())
    });
    run.await.is_ok()
}

async fn teller(process: &Process, bank: &DistributedMap<u32, u64>, outside: &Shared) -> Infallible {
    let account = || process.random(0..ACCOUNTS.into()) as u32;
    loop {
        sleep(SECOND * process.random(5..15) as u32 / 10).await;
        match process.random(0..12) {
            0 => _ = audit(bank, None).await.then(|| outside.get().audits += 1),
            1 => _ = audit(bank, Some(SECOND)).await.then(|| outside.get().slow_commits += 1),
            _ => _ = transfer(bank, (account(), account()), 3).await,
        }
    }
}

/// Runs all programs, until the deployment replaces this instance.
async fn instance(process: Process, outside: Shared) -> Result {
    let name = process.name().to_owned();
    if outside.get().stopping.contains(&name) {
        return Ok(());
    }
    let atomix = process.client().wait_for_recovery().connect(process.servers()).await?;
    let stop = async || {
        while !outside.get().stopping.contains(&name) {
            sleep(SECOND / 2).await;
        }
        Departure::HandOver
    };
    let send = {
        let (outside, is_sick) = (outside.clone(), name == SICK);
        move |_, text| outside.send(is_sick, text)
    };
    let consume = {
        let (outside, name) = (outside.clone(), name.clone());
        move |shard, offset| outside.clone().consume(name.clone(), shard, offset)
    };
    let amounts = atomix.task_queue("/amounts", Default::default()).await?;
    let total = atomix.long("/total").await?;
    let bank = atomix.map("/bank").await?;
    let programs = async {
        tokio::try_join!(
            mailer::serve(&atomix, send, stop()),
            consumer::serve(&atomix, (&name, format!("{name}:80"), &name[..3]), consume, stop()),
            async { Ok(add_up(&amounts, &total, stop()).await?) },
        )
    };
    tokio::select! {
        ended = programs => ended?,
        never = teller(&process, &bank, &outside) => match never {},
    };
    Ok(atomix.close().await?)
}

fn start(world: &mut World, name: &str, outside: &Shared) {
    let outside = outside.clone();
    world.processes([name], async move |process| instance(process, outside.clone()).await);
}

#[test]
fn the_programs_of_the_guide_finish_their_work_on_a_bad_day() {
    let marks = ["the queue is full", "the rate limit is reached", "the sick instance fails a mail"];
    simulate(&marks, 6, |world| {
        let servers = if world.random(0..3) == 0 { 3 } else { 1 };
        world.cluster_with(servers, |replica| replica.limit(Limit::StateBytes, QUOTA));
        world.coarse_timers();
        // Without offsets, the first write of each shard finds no room.
        let has_offsets = world.random(0..4) > 0;
        let submitted = world.complete("backlog", 20 * SECOND, async move |process| {
            fill(&process.atomix().await?, has_offsets).await
        });
        let outside = Shared::default();
        (1..=3).for_each(|number| start(world, &format!("old-{number}"), &outside));
        world.run_until(5 * SECOND, || !outside.get().attempts.is_empty());
        world.processes(["shop"], async move |process| shop(process, submitted).await);
        // The first members have had all shards for a moment.
        world.run_for(4 * SECOND);
        outside.get().consumers.clear();
        world.run_until(60 * SECOND, || outside.are_shards_consumed_by("old"));

        let has_faults = world.seed() % 2 == 1;
        outside.get().has_faults = has_faults;
        for number in 1..=3 {
            start(world, &format!("new-{number}"), &outside);
            world.run_for(SECOND);
            outside.get().stopping.insert(format!("old-{number}"));
            if has_faults { world.run_with_faults(3 * SECOND) } else { world.run_for(SECOND) }
        }
        world.run_until(3_600 * SECOND, || {
            let is_done =
                |seen: &Outside| seen.sent.len() == MAILS && seen.audits > 0 && seen.slow_commits > 0;
            outside.are_shards_consumed_by("new") && is_done(&outside.get())
        });
        world.complete("auditor", 60 * SECOND, async |process| {
            let atomix = process.client().wait_for_recovery().connect(process.servers()).await?;
            assert_eq!(
                atomix.long("/total").await?.get().await?,
                (1..=AMOUNTS).sum::<i64>(),
                "an amount is lost or doubled"
            );
            assert!(audit(&atomix.map("/bank").await?, None).await);
            Ok(())
        });
    });
}
