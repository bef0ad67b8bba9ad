//! The parts of `data.tar.zst` that need a program: state that lasts as long as a session, and a resource of its own.

use atomix::{Atomix, QueueSettings, ResourceError, Revocation, Transaction, Within};
use compat_orders::{DistributedHall, PANIC};

use crate::{HOUR, MS, Result, embedded, until};

/// Holds, waits for and watches resources below a path, until the process is killed. Prints a line when it has all.
///
/// It uses the cluster in `ATOMIX_CLUSTER`, and the manager's token in `ATOMIX_TOKEN_FILE`.
pub async fn hold(under: &str) -> Result {
    let (servers, token) =
        (std::env::var("ATOMIX_CLUSTER")?, std::fs::read_to_string(std::env::var("ATOMIX_TOKEN_FILE")?)?);
    let connect = |label| {
        let builder = Atomix::builder().token(atomix::AccessToken::new(token.trim())).label(label);
        builder.session_timeout(30_000 * MS).connect([servers.as_str()])
    };
    let (ada, bob, eve) = (connect("ada").await?, connect("bob").await?, connect("eve").await?);
    let at = |name: &str| format!("{under}/{name}");

    let _lock = ada.lock(&at("lock")).await?.lock().await?;
    let _two_handles = (ada.long(&at("long")).await?, ada.long(&at("long")).await?);
    let _next = bob.lock(&at("lock")).await?.lock();
    let _shares = (
        ada.read_write_lock(&at("shared")).await?.read().await?,
        bob.read_write_lock(&at("shared")).await?.read().await?,
    );
    let _permits = ada.semaphore(&at("semaphore"), 3).await?.acquire(2).await?;
    let _more = bob.semaphore(&at("semaphore"), 3).await?.acquire(2);
    let mut elections = ada.election(&at("election")).await?.on_election_with("10.0.0.7:80").await?;
    let _leadership = elections.next().await?;
    let _candidate = bob.election(&at("election")).await?.on_election_with("10.0.0.8:80").await?;
    let _party = ada.barrier(&at("barrier"), 2).await?.wait();
    let latch = ada.latch(&at("latch"), 1).await?;
    tokio::spawn(latch.wait());
    until(async || Ok(latch.inspect().await?.waiting == 1)).await?;
    let _member = ada.group::<String>(&at("group")).await?.join_as("ada", &"10.0.0.7:80".to_owned()).await?;
    let tasks = ada.task_queue::<String>(&at("tasks"), QueueSettings::default()).await?;
    tasks.submit("in hand").await?;
    let _task = tasks.take().await?;
    let items = ada.queue::<String>(&at("items")).await?;
    items.push("in hand").await?;
    let _item = items.take().await?;
    let _messages = bob.topic::<String>(&at("topic")).await?.on_message().await?;
    let _changes = bob.map::<String, String>(&at("unwritten")).await?.watch().await?;
    let deleted = bob.map::<String, String>(&at("deleted")).await?;
    deleted.put("a", "b").await?;
    ada.delete(&at("deleted")).await?;
    let bus = ada.bus(&at("bus")).await?;
    bus.open("127.0.0.1:0").await?;
    let _consumer = bus.consumer::<String, usize>("length").await?;

    // These guards are lost, and their holders don't let go.
    let _revoked = ada.lock(&at("revoked")).await?.lock().await?;
    bob.revoke(&at("revoked"), Revocation::new().grace(HOUR)).await?;
    let _deleting = ada.lock(&at("deleting")).await?.lock().await?;
    bob.delete_forced(&at("deleting")).await?;
    let _expelled = eve.lock(&at("expelled")).await?.lock().await?;
    bob.end_session(eve.session().await?.id()).await?;

    let shards = ada.shards::<String>(&at("shards"), 2).await?;
    let member = shards.member("ada", &"10.0.0.7:80".to_owned()).grace(HOUR);
    let announce = async {
        until(async || Ok(shards.owner(0).await?.is_some() && shards.owner(1).await?.is_some())).await?;
        println!("holding");
        Result::Ok(())
    };
    tokio::try_join!(announce, async { Ok(member.run(async |shard| Ok(shard.stopping().await)).await?) })?;
    Ok(())
}

/// Writes halls below a path into the data directory of an embedded server. Those of `/early` get into a snapshot.
pub async fn write(folder: &str, under: &str) -> Result {
    hide_the_expected_panic();
    let replica = embedded(folder).await?;
    let atomix = replica.atomix();
    let hall: DistributedHall = atomix.get(&format!("{under}/hall")).await?;
    let txn = Transaction::new();
    hall.within(&txn).buy(1, "Ada".into());
    hall.within(&txn).buy(2, "Bob".into());
    txn.commit().await?;
    hall.give_back(2).await?;
    hall.begin_shift().await?;
    if under == "/early" {
        assert!(atomix.get::<DistributedHall>("/early/stopped").await?.fail().await.is_err());
        // The server takes a snapshot for a backup.
        atomix.back_up_to(std::io::sink()).await?;
    }
    Ok(replica.shutdown().await?)
}

pub async fn read(folder: &str) -> Result {
    hide_the_expected_panic();
    let replica = embedded(folder).await?;
    for under in ["/early", "/late"] {
        let hall: DistributedHall = replica.atomix().get(&format!("{under}/hall")).await?;
        assert_eq!(
            (hall.buyer(1).await?.as_deref(), hall.buyer(2).await?, hall.returned().await?),
            (Some("Ada"), None, 1)
        );
        assert_eq!(hall.buy(2, "Eve".into()).await, Ok(3));
    }
    let stopped = replica.atomix().get::<DistributedHall>("/early/stopped").await?.buyer(1).await;
    assert!(matches!(&stopped, Err(ResourceError::Stopped(why)) if why.to_string().contains(PANIC)), "{stopped:?}");
    Ok(replica.shutdown().await?)
}

fn hide_the_expected_panic() {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if panic.payload_as_str() != Some(PANIC) {
            usual(panic);
        }
    }));
}
