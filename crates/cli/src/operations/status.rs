//! The `atomix status` command, which shows the state of every server in a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use atomix::admin::reported_cluster_name;
use atomix::doctor::Outlook;
use atomix::inspect::REACH_UNKNOWN;
use atomix::{
    Counters, DifferentClusters, Error, Index, Member, MemberKind, Status, Transport, cluster_counters_over,
    cluster_status_over, parse_addresses,
};
pub(crate) use atomix_service::internal::values::kind_in_words;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::args::ClusterQuery;
use crate::exit::{Exit, Result, bail, denial, failure, print_report};
use crate::operations::answers::{CHECK, Server, deduplicate, outlooks, remedy};
use crate::output::table::{Table, or_dash};
use crate::output::text::message;

/// The result of querying one address for its server's status.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) address: String,
    pub(crate) status: Result<Status>,
}

/// Returns the statuses of the servers that responded.
pub(crate) fn answered(answers: &[Answer]) -> impl Iterator<Item = &Status> {
    answers.iter().filter_map(|answer| answer.status.as_ref().ok())
}

pub(crate) async fn run(ClusterQuery { cluster, json }: &ClusterQuery) -> Result {
    let direct = cluster.identity.transport()?;
    let transport = atomix::with_relays(direct.clone(), &cluster.cluster);
    let answers = query_all(&transport, &cluster.cluster, cluster.timeout).await?;
    let name = match cluster.identity.expected_name() {
        // There is no need to ask for the name, because the transport rejects servers with a different
        // cluster name.
        Some(expected) => atomix::parse_cluster_name(&expected).ok(),
        None => cluster_name(direct, &answers, cluster.timeout).await,
    };
    let notice = different_clusters(&cluster.cluster, &answers).map(|different| different.to_string());
    let merged = deduplicate(answers).await;
    let answers = Vec::from_iter(merged.iter().map(|server| server.answer.clone()));
    let mut counters = BTreeMap::new();
    for Answer { address, .. } in answers.iter().filter(|answer| answer.status.is_ok()) {
        let named =
            tokio::time::timeout(cluster.timeout, cluster_counters_over(transport.clone(), address.as_str()));
        // Ignore errors, because the server may have stopped since it returned its status.
        if let Ok(Ok(named)) = named.await {
            counters.insert(address.as_str(), named);
        }
    }
    // The leader's plans only matter for the advice about servers that didn't respond.
    let is_any_silent = answers.iter().any(|answer| answer.status.is_err());
    let leader = answered(&answers).filter(|status| status.role == "leader").max_by_key(|status| status.term);
    let outlooks = outlooks(&*transport, leader.filter(|_| is_any_silent), cluster.timeout).await;
    let mut text = as_text(&answers, name.as_deref(), &counters, &outlooks);
    if let Some(notice) = &notice {
        text = format!("{notice}\n\n{text}");
    }
    let mut servers: Vec<Value> = answers.iter().map(as_json).collect();
    for (Server { answer, others }, server) in merged.iter().zip(&mut servers) {
        server["other_addresses"] = others.iter().map(|other| &*other.address).collect();
        if let Some(remedy) = remedy(answer, &answers, &outlooks) {
            server["remedy"] = json!(remedy);
        }
        for other in others.iter().filter(|_| answer.status.is_ok()) {
            if let Err(error) = &other.status {
                let (address, own) = (&answer.address, &other.address);
                let note = format!(
                    "{address}: its advertised address {own} can't be reached from this machine: {error}"
                );
                text += &format!("{}\n", message(note));
            }
        }
    }
    for (answer, server) in answers.iter().zip(&mut servers).filter(|(answer, _)| answer.status.is_ok()) {
        let named = counters.get(answer.address.as_str());
        if let Some(line) = named.and_then(|named| refusals(&answer.address, named)) {
            text += &line;
        }
        server["version"] = json!(named.and_then(|named| version(named)));
        server["named_counters"] = json!(named.cloned().map(BTreeMap::from_iter));
    }
    let report = json!({ "servers": servers, "notice": notice.unwrap_or_default(), "cluster_name": name });
    print_report(*json, report, text);
    Ok(())
}

/// Asks for the cluster's name. Queries the first server that reported a cluster ID, or the first server that
/// responded if no cluster has formed yet.
async fn cluster_name(transport: Arc<dyn Transport>, answers: &[Answer], within: Duration) -> Option<String> {
    let cluster = answered(answers).find_map(|status| status.cluster);
    let server =
        answers.iter().find(|answer| answer.status.as_ref().is_ok_and(|it| it.cluster == cluster))?;
    reported_cluster_name(transport, &server.address.as_str().into(), within).await.ok().flatten()
}

/// Extracts a server's version from its named counters.
fn version(counters: &[(String, u64)]) -> Option<String> {
    counters.iter().find(|(name, _)| name == "version_number").map(|(_, number)| format_version(*number))
}

/// Formats a numeric version. For example, 2001 becomes `0.2.1`.
pub(crate) fn format_version(number: u64) -> String {
    format!("{}.{}.{}", number / 1_000_000, number / 1_000 % 1_000, number % 1_000)
}

/// Returns a line that lists a server's nonzero rejection counters, or `None` if there are none.
fn refusals(address: &str, counters: &[(String, u64)]) -> Option<String> {
    let is_refusal = |name: &str| name.contains("_refus") || name.contains("_denied");
    let counted = counters.iter().filter(|(name, count)| *count > 0 && is_refusal(name));
    let counted = Vec::from_iter(counted.map(|(name, count)| format!("{name} {count}")));
    (!counted.is_empty())
        .then(|| format!("{address}: rejections since the server started: {}\n", counted.join(", ")))
}

/// Queries `servers`, and then every other member that they know of. Fails if none of `servers` returns a
/// status.
pub(crate) async fn query_all(
    transport: &Arc<dyn Transport>,
    servers: &[String],
    within: Duration,
) -> Result<Vec<Answer>> {
    let servers: Vec<String> = parse_addresses(servers)?.iter().map(ToString::to_string).collect();
    let mut answers = query(transport, &servers, within).await;
    let Some(first) = answers.first() else {
        bail!(Usage, "--cluster doesn't list any servers: pass at least one address, such as 127.0.0.1:8701")
    };
    if let (Err(reason), None) = (&first.status, answered(&answers).next()) {
        let mut failures = answers.iter().filter_map(|answer| answer.status.as_ref().err());
        if let Some(denied) = failures.find(|failure| failure.exit == Exit::Refused) {
            return Err(denied.clone());
        }
        let tried = servers.join(", ");
        bail!(Unreachable, "no server answered (tried {tried}): {reason}; {CHECK}; or correct --cluster");
    }
    let members = answered(&answers).flat_map(|status| &status.members);
    let mut others: BTreeSet<String> = members.map(|member| member.client_address.to_string()).collect();
    // Skip empty addresses. A server may leave a member's address blank if that address leads to another
    // cluster.
    others.retain(|address| !address.is_empty() && !servers.contains(address));
    answers.extend(query(transport, &Vec::from_iter(others), within).await);
    Ok(answers)
}

/// Checks whether the servers at the `listed` addresses belong to different clusters, and returns the details
/// if so.
pub(crate) fn different_clusters(listed: &[String], answers: &[Answer]) -> Option<DifferentClusters> {
    let listed = parse_addresses(listed).ok()?;
    let cluster =
        |answer: &Answer| Some((answer.address.as_str().into(), answer.status.as_ref().ok()?.cluster?));
    DifferentClusters::among(answers.iter().filter_map(cluster).filter(|(server, _)| listed.contains(server)))
}

/// Queries all addresses concurrently, and returns the results in the same order as the addresses.
pub(crate) async fn query(
    transport: &Arc<dyn Transport>,
    addresses: &[String],
    within: Duration,
) -> Vec<Answer> {
    let mut queries = JoinSet::new();
    for (place, address) in addresses.iter().cloned().enumerate() {
        let transport = transport.clone();
        queries.spawn(async move {
            (place, Answer { status: query_one(&transport, &address, within).await, address })
        });
    }
    BTreeMap::from_iter(queries.join_all().await).into_values().collect()
}

/// Queries one server for its status, waiting at most `within`.
pub(crate) async fn query_one(
    transport: &Arc<dyn Transport>,
    address: &str,
    within: Duration,
) -> Result<Status> {
    match tokio::time::timeout(within, cluster_status_over(transport.clone(), address)).await {
        Ok(Ok(status)) => Ok(status),
        // Keep only the reason, because the caller already knows the address.
        Ok(Err(Error::Unreachable { reason, .. })) => Err(failure!(Unreachable, "{reason}")),
        Ok(Err(denied @ Error::Denied(_))) => Err(denial::of_any_client(denied)),
        Ok(Err(error)) => Err(failure!(Unreachable, "{error}")),
        Err(_) => Err(failure!(Unreachable, "no answer within {} ms", within.as_millis())),
    }
}

/// Returns `of` divided by `per`, or `None` if `per` is zero.
#[must_use]
pub fn ratio(of: u64, per: u64) -> Option<f64> {
    (per > 0).then(|| of as f64 / per as f64)
}

/// Returns the log index that a server must reach to finish repairing its log, as JSON. The value is null if
/// the server isn't repairing its log, or doesn't know how many entries it lost.
pub(crate) fn repair_until_as_json(until: Option<Index>) -> Value {
    json!(until.filter(|until| *until != REACH_UNKNOWN).map(|index| index.0))
}

pub(crate) fn member_as_json(member: &Member) -> Value {
    json!({
        "server": member.id.0,
        "address": member.peer_address.as_str(),
        "client_address": member.client_address.as_str(),
        "kind": kind_in_words(member.kind),
        "priority": member.priority,
    })
}

fn as_json(answer: &Answer) -> Value {
    match &answer.status {
        Err(error) => json!({ "address": answer.address, "error": error.message }),
        Ok(status) => json!({
            "address": answer.address,
            "server": status.server.map(|id| id.0),
            "incarnation": status.incarnation.to_string(),
            "cluster": status.cluster.map(|cluster| cluster.to_string()),
            "role": status.role,
            "votes": status.votes,
            "ready": status.is_ready(),
            "full": status.full,
            "abstains": status.abstains_until.is_some(),
            "abstains_until": repair_until_as_json(status.abstains_until),
            "damage": status.damage,
            "repaired": is_repaired(status),
            "notice": status.notice,
            "leader": status.leader.map(|id| id.0),
            "term": status.term.0,
            "members": status.members.iter().map(member_as_json).collect::<Vec<_>>(),
            "joint": status.joint,
            "indexes": {
                "configuration": status.configuration_index.0,
                "committed_configuration": status.committed_configuration.0,
                "last": status.last_index.0,
                "durable": status.durable_index.0,
                "commit": status.commit_index.0,
                "applied": status.applied_index.0,
                "snapshot": status.snapshot_index.0,
            },
            "cluster_time_ms": status.time.0,
            "sessions": status.sessions,
            "counters": counters_as_json(&status.counters),
        }),
    }
}

/// Returns a JSON object with all counters, keyed by field name, and three ratios derived from them.
fn counters_as_json(counters: &Counters) -> Value {
    let mut value = json!(counters);
    value["entries_per_sync"] = json!(ratio(counters.entries_synced, counters.syncs));
    value["entries_per_append"] = json!(ratio(counters.entries_sent, counters.appends_sent));
    value["reads_per_round"] = json!(ratio(counters.reads_confirmed, counters.read_rounds));
    value
}

fn as_text(
    answers: &[Answer],
    name: Option<&str>,
    named: &BTreeMap<&str, Vec<(String, u64)>>,
    outlooks: &[Outlook],
) -> String {
    let mut servers = Table::new([
        "server", "address", "role", "vote", "leader", "term", "last", "durable", "commit", "applied",
        "snapshot", "sessions", "version",
    ]);
    let heads =
        ["server", "entries/sync", "entries/append", "reads/round", "largest in flight", "from table"];
    let mut counters = Table::new(heads);
    let mut notes = String::new();
    for answer @ Answer { address, status } in answers {
        let status = match status {
            Ok(status) => status,
            Err(error) => {
                let role = if error.exit == Exit::Refused { "denied" } else { "unreachable" };
                servers.row(["-", address, role]);
                let remedy =
                    remedy(answer, answers, outlooks).map(|remedy| format!("; {remedy}")).unwrap_or_default();
                notes += &format!("{}\n", message(format_args!("{address}: {error}{remedy}")));
                continue;
            }
        };
        let Status { role, term, last_index, durable_index, commit_index, applied_index, .. } = status;
        let id = or_dash(status.server);
        let vote = if status.votes { "yes" } else { "no" };
        let state: &[&dyn Display] = &[&id, address, role, &vote, &or_dash(status.leader), term];
        let log: &[&dyn Display] = &[last_index, durable_index, commit_index, applied_index];
        let version = named.get(address.as_str()).and_then(|named| version(named));
        servers.mixed_row(
            &[state, log, &[&status.snapshot_index, &status.sessions, &or_dash(version)]].concat(),
        );
        let counted = &status.counters;
        let tenths = |of, per| or_dash(ratio(of, per).map(|ratio| format!("{ratio:.1}")));
        counters.mixed_row(&[
            &id,
            &tenths(counted.entries_synced, counted.syncs),
            &tenths(counted.entries_sent, counted.appends_sent),
            &tenths(counted.reads_confirmed, counted.read_rounds),
            &counted.largest_in_flight,
            &counted.answered_from_table,
        ]);
        if !status.notice.is_empty() {
            notes += &format!("{address}: {}\n", message(&status.notice));
        }
        let found = if is_repaired(status) { "found corrupt, and repaired" } else { "corrupt" };
        notes.extend(status.damage.iter().map(|damage| format!("{address}: {found}: {damage}\n")));
    }
    if let Some(note) = too_few_votes(answers) {
        notes += &note;
    }
    let cluster = answered(answers).find_map(|status| status.cluster);
    let cluster = cluster.map_or_else(|| "not formed yet".to_owned(), |cluster| cluster.to_string());
    let name = name.map(|name| format!("name {name}\n")).unwrap_or_default();
    format!("cluster {cluster}\n{name}\n{servers}\n{counters}\n{notes}")
}

/// Returns whether a server found corruption and has repaired all of it. Only an active member can be
/// repaired.
fn is_repaired(status: &Status) -> bool {
    let takes_part = !["forming", "joiner", "removed", "failed"].contains(&status.role.as_str());
    takes_part && !status.damage.is_empty() && status.abstains_until.is_none() && !status.has_damaged_files()
}

/// Returns a note if so many voters are repairing their logs that no leader can be elected. The servers can't
/// report this themselves, because none of them knows whether the others are repairing.
fn too_few_votes(answers: &[Answer]) -> Option<String> {
    // Skip joint configurations, which need two majorities and are too short-lived to be worth a note.
    let newest =
        answered(answers).max_by_key(|status| status.configuration_index).filter(|newest| !newest.joint)?;
    let voters = || newest.members.iter().filter(|member| member.kind == MemberKind::Voter);
    let repairing = || answered(answers).filter(|status| status.abstains_until.is_some());
    let corrupt = voters().filter(|voter| repairing().any(|status| status.server == Some(voter.id)));
    let addresses: Vec<&str> = corrupt.map(|voter| voter.client_address.as_str()).collect();
    let corrupt = addresses.len();
    let voters = voters().count();
    let addresses = addresses.join(", ");
    let needed = voters / 2 + 1;
    let is_led = answered(answers).any(|status| status.role == "leader");
    // Check `corrupt > 0` as well. A cluster that hasn't formed yet has no voters, so it would otherwise
    // appear to have lost its majority.
    let lacks_majority = corrupt > 0 && voters - corrupt < needed;
    if is_led || !lacks_majority {
        return None;
    }
    Some(format!(
        "{corrupt} of {voters} voters can't vote until they are repaired ({addresses}). Only a leader \
         can repair them, but electing one requires {needed} votes. Stop each of these servers and run \
         `atomix log verify` on its data directory to see the damage"
    ))
}

#[cfg(test)]
mod tests {
    use atomix::{Incarnation, ServerId};

    use super::*;

    fn as_text(answers: &[Answer]) -> String {
        super::as_text(answers, None, &BTreeMap::new(), &[])
    }

    #[test]
    fn the_table_has_each_servers_version() {
        for (counters, version) in
            [(vec![("version_number".into(), 1_002_003)], " 1.2.3\n"), (vec![], " -\n")]
        {
            let text = super::as_text(&answers(), None, &[("127.0.0.1:1", counters)].into(), &[]);
            assert!(text.contains(version), "{text}");
        }
    }

    fn answers() -> Vec<Answer> {
        let status = Status {
            role: "leader".into(),
            notice: "waits for 127.0.0.1:3".into(),
            counters: Counters { syncs: 2, entries_synced: 5, ..Counters::default() },
            ..Status::default()
        };
        vec![
            Answer { address: "127.0.0.1:1".into(), status: Ok(status) },
            Answer { address: "127.0.0.1:2".into(), status: Err(failure!(Unreachable, "refused")) },
        ]
    }

    #[test]
    fn text_names_servers_counters_and_notices() {
        let text = as_text(&answers());
        for part in
            ["127.0.0.1:1", "leader", "2.5", "unreachable", "127.0.0.1:2: refused", "waits for 127.0.0.1:3"]
        {
            assert!(text.contains(part), "{part} is not in\n{text}");
        }
    }

    const CORRUPTION: &str = "log-0000000000000001.seg at 64: batch 1 fails";

    /// Answers of three voters: role, end of the repair, and whether the server found corruption.
    fn servers(states: [(&str, Option<u64>, bool); 3]) -> Vec<Answer> {
        let address = |place: usize| format!("127.0.0.1:{place}");
        let members: Vec<Member> = (1..=3)
            .map(|place| Member {
                id: ServerId(place as u64),
                incarnation: Incarnation(place as u128),
                peer_address: address(place).into(),
                client_address: address(place).into(),
                kind: MemberKind::Voter,
                priority: 0,
            })
            .collect();
        let answer = |(place, (role, until, corrupt)): (usize, (&str, Option<u64>, bool))| Answer {
            address: address(place),
            status: Ok(Status {
                server: Some(ServerId(place as u64)),
                role: role.into(),
                abstains_until: until.map(Index),
                damage: if corrupt { vec![CORRUPTION.into()] } else { vec![] },
                members: members.clone(),
                ..Status::default()
            }),
        };
        (1..).zip(states).map(answer).collect()
    }

    #[test]
    fn damage_is_said_once_and_so_is_that_it_is_repaired() {
        let text = as_text(&servers([
            ("leader", None, false),
            ("follower", Some(7), true),
            ("follower", None, true),
        ]));
        assert!(text.contains(&format!("127.0.0.1:2: corrupt: {CORRUPTION}\n")), "{text}");
        assert!(text.contains(&format!("repaired: {CORRUPTION}\n")), "{text}");
        assert_eq!(text.matches(CORRUPTION).count(), 2, "{text}");
        assert!(!text.contains("votes"), "one of three is no majority: {text}");
        for role in ["removed", "joiner", "failed"] {
            assert!(!as_text(&servers([(role, None, true); 3])).contains("repaired"), "{role}");
        }
    }

    #[test]
    fn the_status_notes_that_too_few_voters_have_a_vote() {
        let all = [("pre-candidate", None, false), ("follower", Some(7), true), ("follower", Some(9), true)];
        let text = as_text(&servers(all));
        let words = "2 of 3 voters can't vote until they are repaired (127.0.0.1:2, 127.0.0.1:3)";
        assert!(text.contains(words) && text.contains("requires 2 votes"), "{text}");
        let mut elected = all;
        elected[0].0 = "leader";
        let mut forming = answers();
        forming.iter_mut().filter_map(|answer| answer.status.as_mut().ok()).for_each(|status| {
            "forming".clone_into(&mut status.role);
        });
        assert!(!as_text(&forming).contains("voters"), "no voter is known yet");
        assert!(!as_text(&servers(elected)).contains("voters"), "there is a leader");
    }

    #[test]
    fn json_has_a_number_only_where_it_means_something() {
        for (until, repairing, number) in
            [(None, false, Value::Null), (Some(7), true, json!(7)), (Some(u64::MAX), true, Value::Null)]
        {
            let value = as_json(&servers([("follower", until, true); 3])[0]);
            assert_eq!((&value["abstains"], &value["abstains_until"]), (&json!(repairing), &number));
            assert_eq!(value["repaired"], json!(!repairing));
        }
    }

    /// Scripts read these names.
    #[test]
    fn counters_keep_their_names() {
        let names = [
            "answered_from_table",
            "appends_sent",
            "commands_applied",
            "elections",
            "entries_per_append",
            "entries_per_sync",
            "entries_sent",
            "entries_synced",
            "events_resent",
            "events_sent",
            "frames_refused",
            "largest_in_flight",
            "queries_answered",
            "read_rounds",
            "reads_confirmed",
            "reads_per_round",
            "sessions_expired",
            "sessions_given_up",
            "snapshots_installed",
            "snapshots_taken",
            "syncs",
        ];
        let counters = counters_as_json(&Counters::default());
        let mut found: Vec<&String> = counters.as_object().expect("an object").keys().collect();
        found.sort();
        assert_eq!(found, names);
    }

    #[test]
    fn json_has_ratios_where_there_are_any() {
        let value = as_json(&answers()[0]);
        assert_eq!(value["counters"]["entries_per_sync"], json!(2.5));
        assert_eq!(value["counters"]["reads_per_round"], Value::Null);
        assert_eq!(as_json(&answers()[1])["error"], json!("refused"));
    }
}
