//! Contract rows for shards, and for elections whose candidates carry data.

use std::cell::Cell;
use std::future::pending;
use std::sync::Arc;

use atomix::coordination::election;
use atomix::shards::{self, Departure, DistributedShards, Presence, Shard, ShardMember};
use tokio::sync::Notify;

use crate::contract::frame::{Input, Item, Step, Table, TableOf, user_code};

type Shards = DistributedShards<Item>;

pub(super) fn shards() -> Table {
    let table = TableOf::new(async |x| x.atomix.shards::<Item>(&x.path, 1).await)
        .value_limit(shards::DATA_BYTES)
        .reset(async |shards, _| Ok(shards.set_layout(1).await?))
        .contents(async |shards, _| Ok(shards.layout().await?))
        .claims(async |shards, _| {
            let members = shards.inspect().await?.members;
            Ok(members.iter().filter(|member| !matches!(member.presence, Presence::Absent(_))).count() as u64)
        });
    rows!(table, |shards, x| {
        DistributedShards {
            calls member: as_owner(member(shards, x), async |_| Ok(())).await?;
            calls owner_of: shards.owner_of("key").await?;
            calls owner: shards.owner(0).await?;
            calls table: shards.table().await?;
            calls inspect: shards.inspect().await?;
            calls layout: shards.layout().await?;
            calls remove: shards.remove("member").await?;
            writes set_layout: shards.set_layout(2).await?;
        }
        ShardMember {
            waits run: member(shards, x).run(async |_| pending().await).await?;
            waits run_spawned: member(shards, x).run_spawned(async |_| pending().await).await?;
            calls run_spawned_until: stop_a_spawned_handler(member(shards, x).stop_timeout(x.time())).await?;
            calls run_until: stop_a_handler(member(shards, x).stop_timeout(x.time())).await?;
        }
        Shard {
            calls run: as_owner(member(shards, x), async |shard| Ok(shard.run(async {}).await?)).await?;
        }
        ShardOwner {
            calls data: as_owner(member(shards, x), async |_| Ok(shards.owner(0).await?)).await?.map(|owner| owner.data());
        }
        ShardTable {
            calls refresh: shards.table().await?.refresh().await?;
            waits changed: shards.table().await?.changed().await?;
        }
    })
}

fn member(shards: &Shards, x: &Input) -> ShardMember {
    shards.member("member", &x.value()).grace(x.time())
}

/// Runs a member until `work` has ended in its handler.
async fn as_owner<T>(member: ShardMember, work: impl AsyncFn(&Shard) -> Step<T>) -> Step<T> {
    let result = Cell::new(None);
    let has_worked = Notify::new();
    let stop = async {
        has_worked.notified().await;
        Departure::Restart
    };
    let handler = async |shard: Shard| {
        result.set(Some(work(&shard).await));
        has_worked.notify_one();
        shard.stopping().await;
        Ok(())
    };
    member.run_until(stop, handler).await?;
    result.take().expect("the handler has run")
}

/// Stops a member whose handler waits for that.
async fn stop_a_handler(member: ShardMember) -> Step {
    let has_begun = Notify::new();
    let stop = async {
        has_begun.notified().await;
        Departure::HandOver
    };
    let handler = async |shard: Shard| {
        has_begun.notify_one();
        shard.stopping().await;
        user_code("a handler");
        Ok(())
    };
    Ok(member.run_until(stop, handler).await?)
}

async fn stop_a_spawned_handler(member: ShardMember) -> Step {
    let has_begun = Arc::new(Notify::new());
    let begins = has_begun.clone();
    let stop = async {
        has_begun.notified().await;
        Departure::HandOver
    };
    let handler = async move |shard: Shard| {
        begins.notify_one();
        shard.stopping().await;
        Ok(())
    };
    Ok(member.run_spawned_until(stop, handler).await?)
}

pub(super) fn election_with_data() -> Table {
    let table = TableOf::new(async |x| x.atomix.election(&x.path).await)
        .value_limit(election::DATA_BYTES)
        .claims(async |election, _| Ok(u64::from(election.leader_with_data().await?.is_some())));
    rows!(table, |election, x| {
        DistributedLeaderElection {
            calls on_election_with: election.on_election_with(&x.value()).await?.next().await?;
            calls leader_with_data: election.leader_with_data().await?;
            calls watch_with_data: election.watch_with_data().await?.next().await?;
        }
        LeaderWithData {
            calls data: { let _candidate = election.on_election_with(&x.value()).await?; election.leader_with_data().await?.map(|leader| leader.data::<Item>()) };
        }
        LeaderWatch {
            waits next: { let mut leaders = election.watch_with_data().await?; leaders.next().await?; leaders.next().await? };
        }
    })
}
