//! Task queues, shards, maps and the bus.

use std::time::Duration;

use atomix::queue::{Attempt, Failure, TaskOptions};
use atomix::shards::{Departure, Shard};
use atomix::{Atomix, BusError, QueueSettings};
use tokio::sync::mpsc;

use crate::{HOUR, Result, SECOND, until};

pub async fn groups(atomix: &Atomix) -> Result {
    let trips = atomix.task_queue::<String>("/trips", QueueSettings::default()).await?;
    assert!(trips.pause().await? && !trips.pause().await? && trips.is_paused().await?);
    for trip in ["out", "back"] {
        trips.submit_with(trip, TaskOptions::new().group("car-7").header("trace", trip)).await?;
    }
    assert!(trips.take_for(Duration::ZERO).await?.is_none());
    until(async || Ok(trips.longest_wait().await? > Duration::ZERO)).await?;
    assert!(trips.resume().await?);

    let first = trips.take().await?;
    assert_eq!((first.attempt().group(), first.attempt().header("trace")), (Some("car-7"), Some("out")));
    assert!(first.attempt().headers().eq([("trace", "out")]));
    assert!(trips.take_for(Duration::ZERO).await?.is_none(), "a group runs one task at a time");
    first.done().await?;

    let (report, mut handled) = mpsc::unbounded_channel();
    let handler = async move |trip: String, _: Attempt| report.send(trip).map_err(|_| Failure::permanent("too late"));
    let stop = async { assert_eq!(handled.recv().await.as_deref(), Some("back")) };
    trips.worker().grace(HOUR).run_spawned_until(stop, handler.clone()).await?;
    trips.submit("home").await?;
    tokio::select! {
        Err(error) = trips.worker().run_spawned(handler) => return Err(error.into()),
        trip = handled.recv() => assert_eq!(trip.as_deref(), Some("home")),
    }
    Ok(())
}

pub async fn reruns_and_dead_tasks(atomix: &Atomix) -> Result {
    let washes = atomix.task_queue::<String>("/washes", QueueSettings::default()).await?;
    let keyed = || TaskOptions::new().key("car-7");
    washes.submit_with("first", keyed()).await?;
    let running = washes.take().await?;
    assert!(!washes.submit_with("second", keyed()).await?.is_new);
    assert!(washes.submit_with("second", keyed().rerun()).await?.is_new);
    running.done().await?;

    washes.take().await?.fail(Failure::permanent("no water")).await?;
    assert_eq!(washes.revive_all().await?, 1);
    washes.take().await?.fail(Failure::permanent("no water")).await?;
    assert_eq!((washes.discard_all().await?, washes.revive_all().await?), (1, 0));
    Ok(())
}

pub async fn rate_limit(atomix: &Atomix) -> Result {
    let settings = QueueSettings::default().rate_limit(1, HOUR);
    assert_eq!(settings.get_rate_limit(), Some((1, HOUR)));
    let bills = atomix.task_queue::<String>("/bills", settings).await?;
    bills.submit("first").await?;
    bills.submit("second").await?;
    bills.take().await?.done().await?;
    assert!(bills.take_for(Duration::ZERO).await?.is_none());
    Ok(())
}

pub async fn shards(atomix: &Atomix) -> Result {
    let shards = atomix.shards::<()>("/districts", 1).await?;
    let (report, mut owned) = mpsc::unbounded_channel();
    let handler = async move |shard: Shard| {
        report.send(shard.id().to_string())?;
        shard.stopping().await;
        Ok(())
    };
    let stop = async {
        assert_eq!(owned.recv().await.as_deref(), Some("0"));
        Departure::HandOver
    };
    shards.member("old", &()).release("v1").run_spawned_until(stop, handler.clone()).await?;
    let owner = async {
        owned.recv().await;
        shards.owner(0).await
    };
    tokio::select! {
        ended = shards.member("new", &()).release("v2").run_spawned(handler) => panic!("the member has ended: {ended:?}"),
        owner = owner => assert_eq!(owner?.ok_or("an owner")?.member(), "new"),
    }
    Ok(())
}

pub async fn map_and_bus(atomix: &Atomix) -> Result {
    let miles = atomix.map::<String, u32>("/miles").await?;
    let () = miles.set("a", &7).await?;
    atomix.map::<String, String>("/miles").await?.set("b", "no number").await?;
    let entries = Vec::from_iter(miles.view().await?.iter().map(|entry| entry.ok()));
    assert_eq!(entries, [Some(("a".into(), 7)), None]);

    let radio = atomix.bus("/radio").await?;
    radio.open("127.0.0.1:0").await?;
    let _silent = radio.consumer::<String, u32>("position").await?;
    let asked = radio.producer("position").with_timeout(SECOND / 20).send::<str, u32>("car-7");
    let error = tokio::time::timeout(9 * SECOND, asked).await?.expect_err("no answer");
    assert!(!matches!(error, BusError::NoConsumer(_)), "{error}");
    Ok(())
}
