//! A membership group: a list of clients that run tasks for each other.
//!
//! **A member** stays until it leaves, or its session ends. [`DistributedMembershipGroup::join_as`] makes a
//! persistent one, which is [dead](Status::Dead) until a client joins as it again. Each has data of the
//! program's type.
//!
//! **When `join` completes, the others know.** Each live client that follows the members has the new one in
//! its view by then. A client follows the members while it holds a [`Members`] or a [`MemberStream`]. If such
//! a client does not answer, it delays the join by its session timeout at most. A client that has only opened
//! the group, or listed its members, delays nothing.
//!
//! **All handles of one client agree.** The client is one member at most, whichever handle joins, leaves,
//! sets data or serves. A handle with an instance of its own is a member of its own.
//!
//! **Members run tasks for each other.** Code can't travel, so a [`Task`] is a type that both programs
//! contain. One member gets it, once. The caller gets the output, or an error that distinguishes whether the
//! task may have run. For work that must be done in any case, use a task queue.
//!
//! **A handler harms only its own task**, whether it panics, hangs or blocks its thread. A task that no
//! caller waits for any more goes on until a wanted task needs its place.
//! [`DistributedMembershipGroup::serve`] has the rules.
#![doc = example!(r#"
#[derive(serde::Serialize, serde::Deserialize)]
struct Greet { name: String }

impl group::Task for Greet {
    const NAME: &'static str = "greet";
    type Output = String;
}

let group: DistributedMembershipGroup = DistributedMembershipGroup::open(&session, "/workers").await?;
let tasks = group::Tasks::new().on(|greet: Greet| async move { format!("hello {}", greet.name) });
tokio::spawn(group.serve(tasks)); // before `join`, because others can send a task as soon as they see the member
let member = group.join().await?;
assert_eq!(member.execute(&Greet { name: "ada".into() }).await?, "hello ada");
"#)]

mod error;
mod handle;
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
