//! A process of the demo that is a member of a group. It has each other member run tasks, and runs theirs.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix::coordination::group::{Task, Tasks};
use atomix::{Atomix, DistributedMembershipGroup, GroupError};
use serde::{Deserialize, Serialize};

use super::process::{as_child, report};
use crate::args::DemoMember;
use crate::exit::Result;

/// Path of the group.
const GROUP: &str = "/demo/workers";
/// Time between two rounds of tasks.
const PACE: Duration = Duration::from_millis(20);
/// Session timeout. The group notices the end of a killed member after this time.
const SESSION: Duration = Duration::from_secs(1);

/// A task of the demo. Each member numbers its tasks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Greet {
    caller: String,
    number: u64,
}

impl Task for Greet {
    const NAME: &'static str = "greet";
    type Output = u64;
}

/// An event of a member. Each names another member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Event {
    /// This member ran a task of the caller.
    Ran(String, u64),
    /// The other member answered this task.
    Answered(String, u64),
    /// The other member is gone. It may have run this task.
    Lost(String, u64),
    /// The other member left the group.
    Left(String),
}

/// Runs the command until the demo stops it.
///
/// # Errors
/// If the cluster is not reached.
pub(crate) async fn run(args: DemoMember) -> Result {
    as_child(&args.cluster, SESSION, async |atomix| take_part(atomix, &args.id).await).await
}

async fn take_part(atomix: &Atomix, id: &String) -> Result {
    let group: DistributedMembershipGroup<String> = atomix.get(GROUP).await?;
    let tasks = Tasks::new().on(|Greet { caller, number }| async move {
        report(&Event::Ran(caller, number));
        number
    });
    let work = async {
        _ = group.join_with(id).await?;
        let mut left = group.on_leave().await?;
        let leavers = async {
            while let Ok(member) = left.next().await {
                report(&Event::Left(member.data().unwrap_or_default()));
            }
            Ok(())
        };
        tokio::try_join!(call(&group, id), leavers).map(|_| ())
    };
    tokio::select! {
        end = group.serve(tasks) => Ok(end?),
        end = work => Ok(end?),
    }
}

/// Has all other members run a task, again and again.
async fn call(group: &DistributedMembershipGroup<String>, caller: &str) -> Result<(), GroupError> {
    let members = group.view().await?;
    let mut numbers: BTreeMap<String, u64> = BTreeMap::new();
    loop {
        for member in members.all() {
            let name = member.data().unwrap_or_default();
            if name == caller {
                continue;
            }
            let number = numbers.entry(name.clone()).or_default();
            *number += 1;
            match member.execute(&Greet { caller: caller.into(), number: *number }).await {
                Ok(_) => report(&Event::Answered(name, *number)),
                Err(GroupError::Lost { may_have_run: true }) => report(&Event::Lost(name, *number)),
                // The task did not run: the member does not serve yet, or has just left.
                Err(error) if error.is_not_done() => {}
                Err(error) => return Err(error),
            }
        }
        tokio::time::sleep(PACE).await;
    }
}
