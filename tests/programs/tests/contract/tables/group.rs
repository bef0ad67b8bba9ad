//! Contract rows for groups, group members and remote execution.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use atomix::coordination::group::{Task, Tasks};
use atomix::{DistributedMembershipGroup, GroupMember, ResourceError};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::contract::frame::{Background, Input, Item, Step, Table, TableOf, burst, user_code};

type Group = DistributedMembershipGroup<Item>;

/// Id of the persistent member.
const ID: &str = "ada";

#[derive(Serialize, Deserialize)]
enum Job {
    /// Returns the item.
    Echo(Item),
    /// Returns how many of these jobs have begun.
    Count,
    /// Ends only after a `Release`.
    Hang,
    Release,
}

impl Task for Job {
    const NAME: &str = "job";
    type Output = Item;
}

fn table() -> TableOf<Group> {
    TableOf::new(async |x| x.atomix.group::<Item>(&x.path).await)
        .contents(async |group, _| Ok(Vec::from_iter(group.members().await?.iter().map(GroupMember::data))))
        .reader(async |group, _| {
            let mut changes = group.on_change().await?;
            loop {
                changes.next().await?;
            }
        })
}

/// A group that the client has not joined.
pub(super) fn group() -> Table {
    let table = table().reset(async |group, _| Ok((group.leave().await?, group.remove(ID).await?)));
    rows!(table, |group, x| {
        DistributedMembershipGroup {
            calls join: group.join().await?;
            calls join_with: group.join_with(&x.value()).await?;
            writes join_as: group.join_as(ID, &x.value()).await?;
            writes forget_after: group.forget_after(x.time()).join_as(ID, &x.value()).await?;
            calls leave: { _ = group.join().await?; group.leave().await?; group.left().await };
            calls remove: { _ = group.join_as(ID, &x.value()).await?; group.remove(ID).await? };
            waits left: { _ = group.join().await?; group.left().await };
            calls on_join: { let mut joined = group.on_join().await?; group.leave().await?; _ = group.join_with(&x.value()).await?; joined.next().await? };
            calls on_leave: { let mut left = group.on_leave().await?; _ = group.join().await?; group.leave().await?; left.next().await? };
            calls on_status: group.on_status().await?;
            waits serve: serve(x).await?;
        }
        MemberStream {
            calls resubscribing: { let mut joined = group.on_join().await?.resubscribing(); group.leave().await?; _ = group.join_with(&x.value()).await?; joined.next().await? };
            waits next: group.on_change().await?.next().await?;
        }
    })
}

/// A group in which the client is a member that serves jobs.
fn serving() -> TableOf<Group> {
    table().beside(async |group, x| {
        _ = group.join_as(ID, &x.old()).await?;
        Ok(Background::spawn(group.serve(jobs())))
    })
}

pub(super) fn member() -> Table {
    let table =
        serving().reset(async |group, x| Ok(group.set_data(&x.old()).await?)).order(async |group, _| {
            burst(&ada(group).await?, async |ada: &GroupMember<Item>, _| {
                Ok(ada.execute(&Job::Count).await?.number())
            })
            .await
        });
    rows!(table, |group, x| {
        GroupMember {
            calls execute: ada(group).await?.execute(&Job::Echo(x.value())).await?;
            calls schedule: ada(group).await?.schedule(Duration::ZERO, &Job::Echo(x.value())).await?;
            calls data: ada(group).await?.data().expect("the data decodes");
        }
        Scheduled {
            calls result: ada(group).await?.schedule(Duration::ZERO, &Job::Echo(x.value())).await?.result().await?;
            waits result: ada(group).await?.schedule(x.time(), &Job::Count).await?.result().await?;
            calls cancel: assert!(ada(group).await?.schedule(x.time(), &Job::Count).await?.cancel().await?);
        }
        DistributedMembershipGroup {
            calls set_data: group.set_data(&x.value()).await?;
            calls members: group.members().await?;
            calls view: group.view().await?;
            calls on_change: { let mut changes = group.on_change().await?; group.set_data(&x.value()).await?; changes.next().await? };
        }
        Members {
            calls all: assert_eq!(group.view().await?.all()?.len(), 1);
            calls get: assert!(group.view().await?.get(ID)?.is_some());
            calls is_confirmed: group.view().await?.is_confirmed();
            calls has_changed: { let view = group.view().await?; group.set_data(&x.value()).await?; assert!(view.has_changed()) };
            calls changed: { let view = group.view().await?; group.set_data(&x.value()).await?; view.changed().await? };
            waits changed: group.view().await?.changed().await?;
            calls refresh: group.view().await?.refresh().await?;
        }
    })
}

/// A member lets an abandoned job go on until another one needs its place. That is no leak, so the reset ends
/// such jobs.
pub(super) fn hanging_member() -> Table {
    let table = serving().reset(async |group, _| Ok(ada(group).await?.execute(&Job::Release).await?));
    rows!(table, |group, x| {
        GroupMember {
            waits execute: ada(group).await?.execute(&Job::Hang).await?;
        }
    })
}

async fn ada(group: &Group) -> Step<GroupMember<Item>> {
    group.view().await?.get(ID)?.ok_or(ResourceError::Declined("the member is gone".into()).into())
}

/// Serves a group of this call's own, because a client serves each group only once.
async fn serve(x: &Input) -> Step {
    let group: Group = x.atomix.group(&format!("{}-{}", x.path, x.number)).await?;
    _ = group.join().await?;
    Ok(group.serve(jobs()).await?)
}

fn jobs() -> Tasks {
    let count = Arc::new(AtomicU64::new(0));
    let release = Arc::new(Notify::new());
    Tasks::new().on(move |job: Job| {
        user_code("a handler");
        let count = count.clone();
        let release = release.clone();
        async move {
            user_code("the future of a handler");
            match job {
                Job::Echo(item) => item,
                Job::Count => count.fetch_add(1, Ordering::Relaxed).into(),
                Job::Hang => {
                    release.notified().await;
                    Item::default()
                }
                Job::Release => {
                    release.notify_waiters();
                    Item::default()
                }
            }
        }
    })
}
