//! Work that instances share: tasks, schedules, shards, and a leader with an address.

use std::collections::BTreeSet;
use std::sync::Mutex;

use atomix::queue::{Attempt, Failure, Missed, Schedule, TaskOptions, TaskState};
use atomix::shards::{Departure, Layout};
use atomix::{Atomix, DistributedShards, QueueSettings};
use tokio::sync::watch;

use crate::{HOUR, MS, Result, until};

pub async fn tasks(atomix: &Atomix) -> Result {
    let settings = QueueSettings::default().attempts(3).backoff(MS, 10 * MS).time_limit(HOUR);
    let mails = atomix.task_queue::<String>("/mails", settings).await?;
    let later = TaskOptions::new().delay(HOUR).key("later");
    let first = mails.submit_with("later", later.clone()).await?;
    let second = mails.submit_with("later", later).await?;
    assert_eq!((first.is_new, second.is_new, second.id), (true, false, first.id));
    mails.submit_all(["flaky".to_owned(), "no address".to_owned()]).await?;
    mails.submit_with("urgent", TaskOptions::new().priority(5)).await?;

    let sent = Mutex::new(Vec::new());
    let handler = async |mail: String, attempt: Attempt| match (mail.as_str(), attempt.number()) {
        ("no address", _) => Err(Failure::permanent("this is no address")),
        ("flaky", 1) => Err(Failure::retry_after(MS, "try again")),
        _ => {
            sent.lock().unwrap().push(mail);
            Ok(())
        }
    };
    let stop = until(async || Ok(sent.lock().unwrap().len() == 2 && mails.dead().await?.len() == 1));
    mails.worker().concurrency(1).grace(HOUR).run_until(stop, handler).await?;
    assert_eq!(*sent.lock().unwrap(), ["urgent", "flaky"]);
    let dead = mails.list(TaskState::Dead, None).await?;
    assert_eq!((dead[0].attempts, dead[0].errors.len()), (1, 1));
    assert!(mails.get_by_key("later").await?.is_some_and(|task| task.id == first.id));
    assert!(mails.cancel_by_key("later").await? && mails.get(first.id).await?.is_none());
    Ok(mails.configure(QueueSettings::default().attempts(5)).await?)
}

pub async fn schedules(atomix: &Atomix) -> Result {
    assert!(Schedule::cron("30 2 * * *", "Europe/Berlin").is_ok() && Schedule::cron("30 2 * * *", "Nowhere").is_err());
    let jobs = atomix.task_queue::<String>("/jobs", QueueSettings::default()).await?;
    let often = || Schedule::every(50 * MS).missed(Missed::All).tolerance(HOUR);
    let mut ticks = BTreeSet::new();
    let work = async {
        while ticks.len() < 3 {
            let task = jobs.take().await?;
            assert!(ticks.insert(task.attempt().tick().ok_or("a tick")?), "a tick has two tasks");
            task.done().await?;
        }
        Result::Ok(())
    };
    tokio::select! {
        Err(error) = jobs.schedule("digest", often(), "digest") => return Err(error.into()),
        Err(error) = jobs.schedule("digest", often(), "digest") => return Err(error.into()),
        done = work => done?,
    }
    let listed = jobs.schedules().await?;
    assert!(listed[0].name == "digest" && listed[0].last_tick >= ticks.last().copied());
    assert!(jobs.forget_schedule("digest").await?);
    Ok(())
}

pub async fn shards(ada: &Atomix, bob: &Atomix) -> Result {
    let (stop, stopped) = watch::channel(false);
    let serve = async |atomix: &Atomix, name: &str| -> Result {
        let shards: DistributedShards<String> = atomix.shards("/partitions", 16).await?;
        let owners = atomix.map::<String, String>("/partition-owners").await?;
        let mut stopped = stopped.clone();
        let stop = async move {
            stopped.wait_for(|is_stopped| *is_stopped).await.ok();
            Departure::HandOver
        };
        let member = shards.member(name, &format!("{name}:80")).grace(HOUR).stop_timeout(HOUR);
        let run = member.run_until(stop, async |shard| {
            owners.fenced(&shard).put(&shard.id().to_string(), name).await?;
            shard.stopping().await;
            Ok(())
        });
        Ok(run.await?)
    };
    let route = async {
        let shards = ada.shards::<String>("/partitions", 16).await?;
        let (table, owners) = (shards.table().await?, ada.map::<String, String>("/partition-owners").await?);
        let is_even = |names: Vec<String>| names.len() == 16 && names.iter().filter(|name| *name == "ada").count() == 8;
        until(async || Ok(is_even(owners.entries().await?.into_iter().map(|(_, name)| name).collect()))).await?;
        until(async || Ok(is_even(table.owners()?.iter().map(|owner| owner.member().into()).collect()))).await?;
        let owner = table.owner_of("order-4711")?.ok_or("an owner")?;
        assert_eq!((owner.shard().to_string(), owner.data()?), ("12".into(), format!("{}:80", owner.member())));
        assert_eq!(shards.owner_of("order-4711").await?, Some(owner));
        Ok(stop.send(true)?)
    };
    tokio::try_join!(serve(ada, "ada"), serve(bob, "bob"), route)?;

    let regions = ada.shards::<()>("/regions", Layout::names(["eu"])).await?;
    regions.set_layout(Layout::names(["eu", "us"])).await?;
    assert_eq!(regions.layout().await?, Layout::names(["eu", "us"]));
    assert!(!regions.remove("no member").await?);
    Ok(())
}

pub async fn leader_with_data(ada: &Atomix, bob: &Atomix) -> Result {
    let theirs = bob.election("/scheduler").await?;
    let mut leaders = theirs.watch_with_data().await?;
    assert!(leaders.next().await?.is_none());
    let mut elections = ada.election("/scheduler").await?.on_election_with("10.0.0.7:80").await?;
    let leadership = elections.next().await?;
    for leader in [leaders.next().await?, theirs.leader_with_data().await?] {
        let leader = leader.ok_or("a leader")?;
        assert_eq!((leader.epoch(), leader.data::<String>()?.as_deref()), (leadership.epoch(), Some("10.0.0.7:80")));
    }
    Ok(())
}
