//! `atomix shards status`.

use atomix::resource::encoding::{Any, decode_value};
use atomix::shards::{Inspection, MemberStatus, Presence, ShardId};
use serde_json::{Value, json};

use super::AnyShards;
use crate::args::{ResourceQuery, StatusQuery};
use crate::exit::{Result, bail, say};
use crate::output::table::{Table, or_dash};
use crate::output::text::{as_json, name, or_unreadable, shown};
use crate::resources::tasks::forms::rough;

/// Most shards without an owner that the text names.
const NAMED: usize = 10;

pub(super) async fn run(StatusQuery { look: ResourceQuery { at, json }, long }: StatusQuery) -> Result {
    let (found, named) = at.status(async |shards: AnyShards| Ok(shards.inspect().await?)).await?;
    let Some(found) = found else { bail!("there are no shards at {}", at.path) };
    if json || long {
        named.print(json, long, (text(&found), status_json(&found)));
    } else {
        // A line for each shard would push the members off the screen.
        say!("{}", text(&found));
    }
    Ok(())
}

fn data(member: &MemberStatus) -> Option<Any> {
    member.data.as_ref().map(|data| or_unreadable(decode_value(data))).filter(|data| *data != Any::Null)
}

fn text(found: &Inspection) -> String {
    let mut text = format!("{} of {} shards owned, {} stopping", found.owned, found.shards, found.stopping);
    if found.is_resizing {
        text += "\nthe number of shards is changing: none is granted until all owners have stopped";
    }
    if !found.unowned.is_empty() {
        let first = found.unowned.iter().take(NAMED).map(|(shard, member)| match member {
            Some(member) => format!("{shard} ({member})"),
            None => shard.to_string(),
        });
        text += &format!("\nwithout an owner: {}", name(&Vec::from_iter(first).join(", ")));
        if let more @ 1.. = (found.shards.saturating_sub(found.owned) as usize).saturating_sub(NAMED) {
            text += &format!(", and {more} more");
        }
    }
    if found.members.is_empty() {
        return text + "\nno members";
    }
    for member in &found.members {
        if let Some(reason) = &member.suspension {
            text += &format!("\n{} is suspended, because {}", name(&member.name), name(reason));
        }
    }
    let mut table =
        Table::new(["member", "state", "session", "assigned", "owned", "stopping", "standbys", "data"]);
    for member in &found.members {
        let (state, session) = match member.presence {
            Presence::Active(session) => ("active".into(), Some(session)),
            Presence::Absent(left) => (format!("absent, {} left", rough(left)), None),
            Presence::Leaving => ("leaving".into(), None),
        };
        let data = or_dash(data(member).map(|data| shown(&data, false)));
        let MemberStatus { name, assigned, owned, stopping, standbys, .. } = member;
        table.mixed_row(&[name, &state, &or_dash(session), assigned, owned, stopping, standbys, &data]);
    }
    format!("{text}\n\n{}", table.to_string().trim_end())
}

pub(super) fn shard_json(shard: &ShardId) -> Value {
    match shard {
        ShardId::Number(number) => json!(number),
        ShardId::Name(name) => json!(name),
    }
}

fn status_json(found: &Inspection) -> Value {
    let members = found.members.iter().map(|member| {
        let (state, session, left) = match member.presence {
            Presence::Active(session) => ("active", Some(session), None),
            Presence::Absent(left) => ("absent", None, u64::try_from(left.as_millis()).ok()),
            Presence::Leaving => ("leaving", None, None),
        };
        json!({
            "name": member.name,
            "state": state,
            "session": session,
            "grace_left_ms": left,
            "assigned": member.assigned,
            "owned": member.owned,
            "stopping": member.stopping,
            "standbys": member.standbys,
            "suspension": member.suspension,
            "data": data(member).as_ref().map(as_json),
        })
    });
    let unowned =
        found.unowned.iter().map(|(shard, member)| json!({ "shard": shard_json(shard), "member": member }));
    json!({
        "shards": found.shards,
        "owned": found.owned,
        "stopping": found.stopping,
        "resizing": found.is_resizing,
        "members": Value::from_iter(members),
        "unowned": Value::from_iter(unowned),
    })
}
