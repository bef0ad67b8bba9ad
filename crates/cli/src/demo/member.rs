//! A child process of the demo that joins a group. It asks each of the other members to run tasks, and runs
//! the tasks that they send.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix::coordination::group::{Task, Tasks};
use atomix::{Atomix, DistributedMembershipGroup, GroupError};
use serde::{Deserialize, Serialize};

use super::process::{as_child, report};
use crate::args::DemoMember;
use crate::exit::Result;

const GROUP: &str = "/demo/workers";
/// The interval between rounds of tasks.
const PACE: Duration = Duration::from_millis(20);
/// The session timeout, which is how long the group takes to notice that a member was killed.
const SESSION: Duration = Duration::from_secs(1);

/// The task that members send each other. A caller numbers its tasks separately for each recipient.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Greet {
    caller: String,
    number: u64,
}

impl Task for Greet {
    const NAME: &'static str = "greet";
    type Output = u64;
}

/// An event that a member reports to the demo. The string is the other member's name, and the number
/// identifies the task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Event {
    /// This member ran a task for the other member.
    Ran(String, u64),
    /// The other member ran this member's task and responded.
    Answered(String, u64),
    /// The other member disappeared before it responded, so it may or may not have run the task.
    Lost(String, u64),
    /// The other member left the group.
    Left(String),
}

/// Runs a group member until the demo stops it.
///
/// # Errors
/// Returns an error if the cluster can't be reached.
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

/// Repeatedly asks every other member to run a task.
async fn call(group: &DistributedMembershipGroup<String>, caller: &str) -> Result<(), GroupError> {
    let members = group.view().await?;
    let mut numbers: BTreeMap<String, u64> = BTreeMap::new();
    loop {
        for member in members.all()? {
            let name = member.data().unwrap_or_default();
            if name == caller {
                continue;
            }
            let number = numbers.entry(name.clone()).or_default();
            *number += 1;
            match member.execute(&Greet { caller: caller.into(), number: *number }).await {
                Ok(_) => report(&Event::Answered(name, *number)),
                Err(GroupError::Lost { may_have_run: true }) => report(&Event::Lost(name, *number)),
                // The task didn't run, for example because the member isn't serving yet or just left.
                Err(error) if error.is_not_done() => {}
                Err(error) => return Err(error),
            }
        }
        tokio::time::sleep(PACE).await;
    }
}
