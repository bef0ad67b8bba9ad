//! Checks that an old and a new client can share every resource type that both support.
//!
//! The clients take turns. In each turn, one client changes or holds a resource, and the other must observe
//! the effect. All turns use the same resources, so state that old servers created carries over to the new
//! ones.

use std::collections::BTreeMap;
use std::time::Duration;
use std::time::Instant;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;

use super::{etcd, http, work};
use crate::released::client::Client;
use crate::released::kind::Kind;
use crate::released::release::WAIT;
use crate::released::servers::Gateways;
use crate::task::{Context as _, Result};

/// The turns of two clients.
pub(super) struct Turns<'a> {
    kinds: &'a [Kind],
    gateways: &'a Gateways,
    /// The client that acts in this turn, and the client that observes.
    clients: [&'a Client<'a>; 2],
    /// When each turn began. The length is the number of this turn.
    starts: Vec<Instant>,
    /// Latest fencing token or id of each kind.
    latest: BTreeMap<Kind, u64>,
}

impl<'a> Turns<'a> {
    pub(super) fn new(kinds: &'a [Kind], gateways: &'a Gateways, clients: [&'a Client<'a>; 2]) -> Self {
        Turns { kinds, gateways, clients, starts: Vec::new(), latest: BTreeMap::new() }
    }

    /// Gives each client one turn with each kind.
    pub(super) async fn take(&mut self) -> Result<()> {
        for _ in 0..self.clients.len() {
            self.starts.push(Instant::now());
            for &kind in self.kinds {
                let place = format!("{kind:?}, used by {}", self.clients[0].executable.display());
                self.share(kind).await.context(place)?;
            }
            self.clients.reverse();
        }
        Ok(())
    }

    async fn share(&mut self, kind: Kind) -> Result<()> {
        let ([actor, observer], turn) = (self.clients, self.starts.len());
        let path = &*format!("/kinds/{kind:?}");
        let item = &*format!("item-{turn:02}");
        let all_items: String = (1..=turn).map(|turn| format!("item-{turn:02}\n")).collect();
        let change = async |command, arguments: &[&str]| actor.run(command, arguments).await.map(drop);
        match kind {
            Kind::Map => {
                let put = async || change("map put", &[path, "key", item]).await;
                // A watch does not create the map.
                put().await?;
                delivered(observer.start("map watch", &[path, "key"])?, item, put).await?;
                prints(observer, "map get", &[path, "key"], item).await
            }
            Kind::Set => {
                change("set add", &[path, item]).await?;
                prints(observer, "set list", &[path], &all_items).await
            }
            Kind::Multimap => {
                change("multimap put", &[path, "key", item]).await?;
                prints(observer, "multimap get", &[path, "key"], &all_items).await
            }
            Kind::Value => {
                change("value set", &[path, item]).await?;
                prints(observer, "value get", &[path], item).await
            }
            Kind::Long => {
                change("long add", &[path, "1"]).await?;
                prints(observer, "long get", &[path], &turn.to_string()).await
            }
            Kind::Ids => self.rises(kind, actor.run("ids next", &[path]).await?.trim().parse()?),
            Kind::Queue => {
                change("queue push", &[path, item]).await?;
                prints(observer, "queue pop", &[path], item).await
            }
            Kind::Tasks => {
                change("tasks submit", &[path, item]).await?;
                prints(observer, "tasks run", &[path, "--", "sh", "-c", "echo $ATOMIX_TASK"], item).await
            }
            Kind::Topic => {
                let follower = observer.start("topic follow", &[path])?;
                delivered(follower, item, async || change("topic publish", &[path, item]).await).await
            }
            Kind::Group => self.join(path, item, &all_items).await,
            Kind::Latch => {
                let latch = [&format!("{path}/{turn}"), "--count", "1"];
                tokio::try_join!(observer.run("latch wait", &latch), change("latch count-down", &latch))?;
                Ok(())
            }
            Kind::Journal => self.append(path, item, &all_items).await,
            Kind::RateLimiter => self.use_up(path, item).await,
            Kind::Barrier => {
                let barrier = [path, "--parties", "2"];
                tokio::try_join!(observer.run("barrier wait", &barrier), change("barrier wait", &barrier))?;
                Ok(())
            }
            Kind::Lock | Kind::SharedLock | Kind::Semaphore | Kind::Election => self.hold(kind, path).await,
            Kind::Transaction => work::transact(self.clients, path, turn).await,
            Kind::Shards => self.rises(kind, work::hand_over_a_shard(self.clients, path).await?),
            Kind::Schedule => work::share_a_schedule(self.clients, path).await,
            Kind::Revocation => work::revoke(self.clients, path).await,
            Kind::Http => {
                self.rises(kind, http::share(&self.gateways.http, observer, path, &self.starts).await?)
            }
            Kind::Etcd => etcd::share(&self.gateways.etcd, turn).await,
        }
    }

    /// Checks that one client lists the members that both have added.
    async fn join(&self, path: &str, id: &str, all_ids: &str) -> Result<()> {
        let [actor, observer] = self.clients;
        actor.run("group join", &[path, "--id", id, "--", "true"]).await?;
        let members = observer.run("group list", &[path]).await?;
        ensure!(all_ids.lines().all(|id| members.contains(id)), "the members are {members}");
        Ok(())
    }

    /// Checks that one client reads what both have appended.
    async fn append(&self, path: &str, item: &str, all_items: &str) -> Result<()> {
        let [actor, observer] = self.clients;
        actor
            .run("journal create", &[path, "--max-age=1d", "--max-bytes=1MiB", "--when-full=reject"])
            .await?;
        actor.run("journal append", &[path, item]).await?;
        let lines = observer.run("journal read", &[path]).await?;
        let values = lines.lines().filter_map(|line| line.split('\t').nth(1));
        ensure!(values.eq(all_items.lines()), "the items are {lines}");
        Ok(())
    }

    /// Checks that both clients take their permits from one bucket.
    async fn use_up(&self, path: &str, key: &str) -> Result<()> {
        let call = [path, key, "--rate", "2/h"];
        prints(self.clients[0], "rate-limiter acquire", &call, "1").await?;
        prints(self.clients[1], "rate-limiter acquire", &call, "0").await
    }

    /// Checks that the grant of one client keeps the other client out.
    async fn hold(&mut self, kind: Kind, path: &str) -> Result<()> {
        let [holder, rival] = self.clients;
        match kind {
            Kind::SharedLock => {
                let others = async {
                    rival.run("lock run --shared --no-wait", &[path, "--", "true"]).await?;
                    kept_out(rival, "lock run", path).await
                };
                holder.holding("lock run --shared", &[path], others).await
            }
            Kind::Semaphore => {
                let command = "semaphore run --permits 3 --take 2";
                holder.holding(command, &[path], kept_out(rival, command, path)).await
            }
            Kind::Election => self.rises(kind, holder.number("election run", path, "ATOMIX_EPOCH").await?),
            _ => {
                holder.holding("lock run", &[path], kept_out(rival, "lock run", path)).await?;
                self.rises(kind, rival.lock(path).await?)
            }
        }
    }

    /// Checks that a token or an id is greater than that of the turn before.
    fn rises(&mut self, kind: Kind, number: u64) -> Result<()> {
        let before = self.latest.insert(kind, number);
        ensure!(before < Some(number), "{number} follows {before:?}");
        Ok(())
    }
}

/// Checks the output of a command.
pub(super) async fn prints(
    client: &Client<'_>,
    command: &str,
    arguments: &[&str],
    expected: &str,
) -> Result<()> {
    let found = client.run(command, arguments).await?;
    ensure!(found.trim() == expected.trim(), "`{command}` printed {found:?} instead of {expected:?}");
    Ok(())
}

/// Checks that a command does not get a grant.
pub(super) async fn kept_out(client: &Client<'_>, command: &str, path: &str) -> Result<()> {
    let output = client.outcome(command, &[path, "--no-wait", "--", "echo", "granted"]).await?;
    ensure!(output.status.code() == Some(1) && output.stdout.is_empty(), "`{command}`: {output:?}");
    Ok(())
}

/// Repeats a change until a subscriber prints it. The subscriber misses changes before its subscription.
async fn delivered(mut subscriber: Child, item: &str, change: impl AsyncFn() -> Result<()>) -> Result<()> {
    let mut lines = BufReader::new(subscriber.stdout.take().ok_or("no output")?).lines();
    let first_line = async {
        loop {
            change().await?;
            if let Ok(line) = tokio::time::timeout(Duration::from_millis(100), lines.next_line()).await {
                return Result::<_>::Ok(line?);
            }
        }
    };
    let Some(line) = tokio::time::timeout(WAIT, first_line).await.context("nothing was delivered")?? else {
        bail!("the subscriber has ended: {:?}", subscriber.wait_with_output().await?)
    };
    ensure!(line.contains(item), "the subscriber printed {line:?} instead of {item}");
    Ok(subscriber.kill().await?)
}
