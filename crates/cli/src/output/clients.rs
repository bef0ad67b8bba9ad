//! Formats clients, holders and waiters for output.
//!
//! Facts that the cluster verified about a client come first. Anything that the client reported about itself
//! comes last, under a column header or JSON key that marks it as self-reported.

use atomix::overview::{ClientInfo, Elapsed, Participant, Role, quoted};
use atomix_http::json::{ClusterClient, ClusterParticipant};
use serde::Serialize;
use serde_json::{Value, json};

use crate::output::durations::rough;
use crate::output::table::{Table, or_dash};
use crate::output::text::name;

/// The column headers for [`client_cells`].
pub(crate) const CLIENT_HEADS: [&str; 3] = ["client", "address", "reported by the client"];

pub(crate) fn client_cells(client: &ClientInfo) -> [String; 3] {
    let reported = client.reported.as_ref().map(ToString::to_string).filter(|text| !text.is_empty());
    [client_name(client), or_dash(client.address.as_ref()), or_dash(reported)]
}

pub(crate) fn client_name(client: &ClientInfo) -> String {
    client.name.as_deref().map_or("anonymous".into(), |name| quoted(name).to_string())
}

pub(crate) fn client_json(client: &ClientInfo) -> Value {
    json!(ClusterClient::from(client.clone()))
}

/// Formats a duration, or a dash if it is unknown.
pub(crate) fn elapsed(elapsed: Elapsed) -> String {
    match elapsed {
        _ if elapsed == Elapsed::default() => "-".into(),
        Elapsed { time, is_lower_bound: true, .. } => format!(">{}", rough(time)),
        Elapsed { time, .. } => rough(time),
    }
}

/// Describes what a participant is doing, for example `holds 2 permits`.
pub(crate) fn activity(participant: &Participant) -> String {
    let Participant { role, detail, is_revoked, .. } = participant;
    let verb = match role {
        _ if detail.starts_with(atomix::resource::FAILING) => "is",
        Role::Holder => "holds",
        Role::Waiter if detail.is_empty() => "waits",
        Role::Waiter => "waits for",
        Role::Watcher if detail.is_empty() => "watches",
        Role::Watcher => "has",
        _ => "uses",
    };
    // The detail may contain text from a client. Collapse its whitespace, because two spaces would look like
    // the end of the column.
    let words: Vec<&str> = [verb].into_iter().chain(detail.split_whitespace()).collect();
    words.join(" ") + if *is_revoked { " (revoked)" } else { "" }
}

pub(crate) fn participant_json(participant: &Participant) -> Value {
    json!(ClusterParticipant::from(participant.clone()))
}

/// Formats participants as a table. If `has_paths` is set, the table includes each resource's path and type.
pub(crate) fn participant_table(participants: &[Participant], has_paths: bool) -> String {
    let skipped = if has_paths { 0 } else { 2 };
    let heads = ["path", "kind", "session", "state", "for"].into_iter().chain(CLIENT_HEADS);
    let mut table = Table::new(heads.skip(skipped));
    for participant in participants {
        let Participant { path, kind, duration, client, .. } = participant;
        let cells = [
            path.clone(),
            kind.clone(),
            client.session.to_string(),
            activity(participant),
            elapsed(*duration),
        ];
        table.row(cells.into_iter().chain(client_cells(client)).skip(skipped));
    }
    table.to_string().trim_end().into()
}

/// Serializes a value as a single line of JSON, with all control characters escaped.
pub(crate) fn json_line(json: &impl Serialize) -> String {
    // Serialization only fails for data that is nested unusually deeply.
    name(
        &serde_json::to_string(json)
            .unwrap_or_else(|error| json!({ "error": error.to_string() }).to_string()),
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use atomix::SessionId;
    use atomix::overview::Introduction;

    use super::*;

    #[test]
    fn a_table_keeps_what_a_client_reports_in_its_last_column() {
        let mut holder = Participant::default();
        holder.role = Role::Holder;
        holder.detail = "member a  billing".into();
        holder.is_revoked = true;
        holder.duration = Elapsed::at_least(Duration::from_secs(90));
        holder.client.session = SessionId(3);
        let mut reported = Introduction::default();
        reported.label = "x\n4  billing".into();
        holder.client.reported = Some(reported);
        let mut waiter = Participant::default();
        waiter.role = Role::Waiter;
        waiter.client.name = Some("billing".into());
        waiter.client.address = Some("10.0.0.7".into());
        let expected = r#"session  state                             for     client     address   reported by the client
3        holds member a billing (revoked)  >1m30s  anonymous  -         label "x\n4  billing"
0        waits                             -       billing    10.0.0.7  -"#;
        assert_eq!(participant_table(&[holder, waiter], false), expected);
    }
}
