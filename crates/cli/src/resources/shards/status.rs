//! `atomix shards status`.

use atomix::resource::encoding::{Any, decode_value};
use atomix::shards::{Inspection, MemberStatus, Presence};
use atomix_http::json::ShardStatus;

use super::AnyShards;
use crate::args::{ResourceQuery, StatusQuery};
use crate::exit::{Result, bail, say};
use crate::output::durations::rough;
use crate::output::table::{Table, or_dash};
use crate::output::text::{name, or_unreadable, shown};

/// The maximum number of unowned shards to list in the text output.
const MAX_NAMED_SHARDS: usize = 10;

pub(super) async fn run(StatusQuery { look: ResourceQuery { at, json }, long }: StatusQuery) -> Result {
    let (found, named) = at.status(async |shards: AnyShards| Ok(shards.inspect().await?)).await?;
    let Some(found) = found else { bail!("there are no shards at {}", at.path) };
    if json || long {
        named.print(json, long, (text(&found), ShardStatus::from(&found)));
    } else {
        // Omit the table of holders. It has a row for each shard, which would push the list of members off
        // the screen.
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
        text += "\nthe number of shards is changing, so no shards will be assigned until all owners have \
             stopped";
    }
    if !found.unowned.is_empty() {
        let first = found.unowned.iter().take(MAX_NAMED_SHARDS).map(|(shard, member)| match member {
            Some(member) => format!("{shard} ({member})"),
            None => shard.to_string(),
        });
        text += &format!("\nwithout an owner: {}", name(&Vec::from_iter(first).join(", ")));
        if let more @ 1.. =
            (found.shards.saturating_sub(found.owned) as usize).saturating_sub(MAX_NAMED_SHARDS)
        {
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
