//! `atomix member list`, which shows the members, their roles and their replication progress.

use std::collections::BTreeSet;

use atomix::doctor::Outlook;
use atomix::{Member, MemberKind, Status};
use serde_json::{Value, json};

use super::view::View;
use crate::operations::answers::remedy;
use crate::operations::status::{kind_in_words, member_as_json};
use crate::output::table::{Table, or_dash};
use crate::output::text::message;

/// Returns how many entries of the leader's log a member hasn't stored durably yet. Returns `None` for a
/// reserve member or if there is no leader.
fn behind(view: &View, member: &Member, status: &Status) -> Option<u64> {
    let leader = view.leader().filter(|_| member.kind != MemberKind::Reserve)?;
    Some(leader.last_index.since(status.durable_index))
}

/// Returns advice for a member that didn't respond at any address.
fn remedy_for(view: &View, member: &Member, outlooks: &[Outlook]) -> Option<String> {
    let answer = view.answers.iter().find(|answer| answer.address == member.client_address.as_str())?;
    remedy(answer, &view.answers, outlooks).filter(|_| view.of_member(member).is_none())
}

fn outlook_of<'a>(member: &Member, outlooks: &'a [Outlook]) -> Option<&'a Outlook> {
    outlooks.iter().find(|outlook| outlook.server == member.id)
}

fn unless_empty(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

pub(super) fn as_json(view: &View, outlooks: &[Outlook]) -> Value {
    let status = &view.status;
    let members = view.configuration.members.iter().map(|member| {
        let mut value = member_as_json(member);
        if let Some(Outlook { zone, is_managed, next, .. }) = outlook_of(member, outlooks) {
            value["automatic"] = json!(is_managed);
            value["zone"] = json!(unless_empty(zone));
            value["next"] = json!(unless_empty(next));
        }
        match view.of_member(member) {
            Some(status) => {
                value["role"] = json!(status.role);
                value["match"] = json!(status.durable_index.0);
                value["behind"] = json!(behind(view, member, status));
            }
            None => value["error"] = json!(view.silence_of(member)),
        }
        value
    });
    json!({
        "cluster": status.cluster.map(|cluster| cluster.to_string()),
        "configuration": status.configuration_index.0,
        "joint": status.joint,
        "leader": view.leader().and_then(|leader| leader.server).map(|id| id.0),
        "members": members.collect::<Vec<_>>(),
    })
}

pub(super) fn as_text(view: &View, outlooks: &[Outlook]) -> String {
    let heads = ["server", "kind", "priority", "address", "role", "match", "behind"];
    let mut table =
        Table::new(heads.into_iter().chain(["zone", "next"].into_iter().filter(|_| !outlooks.is_empty())));
    let mut notes = String::new();
    for member in &view.configuration.members {
        let address = match (&member.client_address, &member.peer_address) {
            (client, peer) if client == peer => client.to_string(),
            (client, peer) => format!("{client} ({peer} for servers)"),
        };
        let kind = kind_in_words(member.kind).to_owned();
        let mut row = vec![member.id.to_string(), kind, member.priority.to_string(), address];
        let note = if let Some(status) = view.of_member(member) {
            let behind = or_dash(behind(view, member, status));
            row.extend([status.role.clone(), status.durable_index.to_string(), behind]);
            &status.notice
        } else {
            row.push("unreachable".into());
            view.silence_of(member)
        };
        let outlook = outlook_of(member, outlooks);
        if let Some(Outlook { zone, is_managed, next, .. }) = outlook {
            row.resize(heads.len(), "-".into());
            let fixed = (!is_managed).then_some("keeps its fixed role");
            row.extend([or_dash(unless_empty(zone)), or_dash(unless_empty(next).or(fixed))]);
        }
        if !note.is_empty() {
            let remedy = remedy_for(view, member, outlooks);
            let remedy = remedy.map(|remedy| format!("; {remedy}")).unwrap_or_default();
            notes.push_str(&format!("server {}: {}{remedy}\n", member.id, message(note)));
        }
        table.row(row);
    }
    let mut strangers = BTreeSet::new();
    for answer in &view.answers {
        if let Ok(status) = &answer.status
            && view.configuration.member_by_incarnation(status.incarnation).is_none()
            && strangers.insert((status.incarnation, &status.address))
        {
            notes.push_str(&format!(
                "{} is not a member: {}\n",
                message(&answer.address),
                message(no_member(view, status))
            ));
        }
    }
    let status = &view.status;
    let joint = if status.joint { ", joint: a change is in progress" } else { "" };
    let cluster = status.cluster.map_or_else(String::new, |cluster| cluster.to_string());
    let stale =
        if view.leader().is_none() { "no leader responded, so the list may be out of date\n" } else { "" };
    format!("cluster {cluster}\nconfiguration {}{joint}\n{stale}\n{table}\n{notes}", view.configuration.index)
}

/// Describes a server that responded but isn't a member.
fn no_member(view: &View, status: &Status) -> String {
    let notice = &status.notice;
    match status.cluster.filter(|cluster| view.status.cluster != Some(*cluster)) {
        Some(cluster) => format!("it belongs to cluster {cluster}"),
        None if notice.is_empty() => status.role.clone(),
        // The notice already mentions the role.
        None if status.role == "removed" => notice.clone(),
        None => format!("{}, {notice}", status.role),
    }
}
