//! `atomix group`.

use std::time::Duration;

use atomix::coordination::group::{MemberChange, Status};
use atomix::resource::encoding::Any;
use atomix::{Atomix, DistributedMembershipGroup, Error, GroupMember};
use serde_json::json;

use crate::args::{Group, ResourceQuery};
use crate::exit::{Exit, Result, ensure, say};
use crate::job::{self, Grant};
use crate::output::table::Table;
use crate::output::text::{escape, name, shown};
use crate::resources::holders::Awaited;
use crate::resources::values::typed;

/// A validity period that is effectively unlimited. A group membership needs no deadline, because the client
/// rejoins after losing its session. The member can still lose its membership in other ways, such as by being
/// removed.
const UNLIMITED_VALIDITY: Duration = Duration::from_secs(365 * 24 * 3_600);

type AnyGroup = DistributedMembershipGroup<Any>;

/// The grant is this process's membership in the group.
impl Grant for AnyGroup {
    const RECOVERS: bool = true;
    const LOSS: &'static str =
        "another process joined as the same member, or the member was removed or lost its permissions";

    fn valid_for(&self) -> Duration {
        UNLIMITED_VALIDITY
    }

    fn lost(&self) -> impl Future<Output = ()> {
        self.left()
    }

    /// Does nothing, because closing the session ends the membership. A member that joined with an ID remains
    /// in the group, marked as dead.
    async fn give_back(self, _: bool) -> Result<(), Error> {
        Ok(())
    }
}

/// Runs `atomix group`. Returns the exit code.
pub(crate) async fn run(args: Group) -> Result<u8> {
    match args {
        Group::Join { at, id, data, json, job } => {
            let data = typed(&data, json)?;
            let request = async |atomix: &Atomix| {
                let group: AnyGroup = atomix.get(&at.path).await?;
                let join = async {
                    match &id {
                        Some(id) => group.join_as(id, &data).await,
                        None => group.join_with(&data).await,
                    }
                };
                let member = Awaited::Watchers.announced(atomix, &at.path, join).await?;
                let id = member.id().to_owned();
                let path = at.path.clone();
                Ok((group, vec![("ATOMIX_MEMBER_ID", Some(id)), ("ATOMIX_GROUP_PATH", Some(path))]))
            };
            return job::run(&at, &job, request).await;
        }
        Group::List(ResourceQuery { at, json }) => {
            let members = at.find(async |group: AnyGroup| Ok(group.members().await?)).await?;
            if json {
                let members: Vec<String> =
                    members.iter().map(|member| as_json(member, status(member), None)).collect();
                say!("[{}]", members.join(","));
            } else {
                let mut table = Table::new(["member", "status", "data"]);
                for member in &members {
                    table.row(fields(member, status(member)));
                }
                say!("{}", table.to_string().trim_end());
            }
        }
        Group::Watch(look) => watch(look).await?,
        Group::Remove { at, id } => {
            let is_removed = at.find(async |group: AnyGroup| Ok(group.remove(&id).await?)).await?;
            ensure(is_removed, format!("{} has no member `{}`", at.path, escape(&id)))?;
        }
    }
    Ok(Exit::Ok as u8)
}

async fn watch(ResourceQuery { at, json }: ResourceQuery) -> Result {
    let line = |change| {
        let (change, member, status) = match change {
            MemberChange::Joined(member) => ("joined", member, "alive"),
            MemberChange::Left(member) => ("left", member, "gone"),
            MemberChange::Changed { now, .. } => ("changed", now.clone(), status(&now)),
            _ => return String::new(),
        };
        if json {
            as_json(&member, status, Some(change))
        } else {
            format!("{change}\t{}", fields(&member, status).join("\t"))
        }
    };
    let open = async |group: AnyGroup| Ok(group.on_change().await?);
    at.follow(["watching", "watch again"], true, open, async |changes| changes.next().await.map(line)).await
}

/// Returns a member's ID, status and data as output columns.
fn fields(member: &GroupMember<Any>, status: &str) -> [String; 3] {
    [escape(member.id()), status.to_owned(), escape(&data(member, false))]
}

fn status(member: &GroupMember<Any>) -> &'static str {
    match member.status() {
        Status::Alive => "alive",
        Status::Dead => "dead",
    }
}

fn data(member: &GroupMember<Any>, is_json: bool) -> String {
    let data = member.data().unwrap_or_else(|error| Any::Text(format!("unreadable: {error}")));
    shown(&data, is_json)
}

fn as_json(member: &GroupMember<Any>, status: &str, change: Option<&str>) -> String {
    let change = change.map_or_else(String::new, |change| format!(r#""change":"{change}","#));
    let id = json!(member.id());
    let data = data(member, true);
    name(&format!(r#"{{{change}"id":{id},"status":"{status}","data":{data}}}"#))
}
