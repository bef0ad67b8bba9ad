//! A membership group, which lists the clients that joined it and lets them run tasks for each other.
//!
//! # Members
//!
//! A client that joins a group remains a member until it leaves or its session ends. Each member has data of
//! a type that your application chooses, such as its address.
//!
//! [`DistributedMembershipGroup::join_as`] creates a persistent member instead. When its session ends, a
//! persistent member is listed as [dead](Status::Dead) until a client joins with the same ID.
//!
//! A client appears in a group at most once, no matter which of its handles you use to join, leave, set data
//! or serve tasks. The exception is a handle with a separate resource instance, such as one from
//! `Atomix::create`, which acts as a separate member.
//!
//! # Watching the members
//!
//! A client watches the group for as long as it holds a [`Members`] view or a [`MemberStream`]. By the time
//! `join` completes, every live client that is watching already knows about the new member.
//!
//! An unresponsive watcher can therefore delay a join, by at most its session timeout. A client whose view
//! has fallen too far behind doesn't, and sees the change once the view reloads. Listing the members counts
//! as watching only if the list is 64 KiB or larger, because it is then read through a temporary view.
//!
//! After a session recovery, a stream doesn't report a member that joined and left again in the meantime.
//!
//! # Running tasks on a member
//!
//! A client can ask a member to run a [`Task`]. No code is sent, so the caller and the member must both be
//! compiled with the task's type. The task is delivered to that one member, at most once. The caller receives
//! either the output or an error that says whether the task may have run. For work that must complete despite
//! failures, use a task queue instead.
//!
//! A handler that panics, hangs or blocks its thread affects only its own task. If a caller stops waiting,
//! its task keeps running until the member needs the capacity for a task whose caller is still waiting. See
//! [`DistributedMembershipGroup::serve`] for the details.
//!
//! # Example
#![doc = example!(r#"
#[derive(serde::Serialize, serde::Deserialize)]
struct Greet { name: String }

impl group::Task for Greet {
    const NAME: &'static str = "greet";
    type Output = String;
}

let group: DistributedMembershipGroup = DistributedMembershipGroup::open(&session, "/workers").await?;
let tasks = group::Tasks::new().on(|greet: Greet| async move { format!("hello {}", greet.name) });
// Start serving before you join, because other clients can send a task as soon as they see the member.
tokio::spawn(group.serve(tasks));
let member = group.join().await?;
assert_eq!(member.execute(&Greet { name: "ada".into() }).await?, "hello ada");
"#)]

mod error;
mod handle;
#[doc(hidden)]
pub mod op;
mod state;
#[cfg(test)]
mod tests;

pub use self::error::GroupError;
pub use self::handle::DistributedMembershipGroup;
pub use self::handle::member::{GroupMember, Scheduled};
pub use self::handle::members::{MemberChange, MemberStream, Members};
pub use self::handle::serve::{Task, Tasks};
pub use self::op::{JoinRefusal, Status, TaskRefusal};
pub use self::state::Group;
