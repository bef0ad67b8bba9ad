//! Builds this server's status and counters.
//!
//! The status includes a *notice*, which tells operators about anything that keeps the server from fulfilling
//! its role.

use atomix_protocol::access::Limit;
use atomix_protocol::feature::needed_release;
use atomix_protocol::status::{Counters, Status};
use atomix_protocol::{Address, Configuration, Index, LocalTime, Member, MemberKind, ServerId, limits};

use crate::admission::access;
use crate::autopilot::arrival::{self, Arrival};
use crate::autopilot::interim;
use crate::connections::{former_address, naming};
use crate::disk::{self, repair};
use crate::forming::{Forming, bootstrap, discovery, in_memory, joining};
use crate::members::{new_address, presence};
use crate::node::Node;
use crate::node::membership::Membership;
use crate::reports::{readiness, vacancies};

const NO_VOTE_YET: &str = Status::NO_VOTE_YET;

/// Builds the response to a status request.
pub(crate) fn status(node: &Node, forming: &Forming, now: LocalTime) -> Status {
    if let Some(failed) = node.failed() {
        return (*failed.status).clone();
    }
    let configuration = node.configuration_as_reserve().or(node.configuration());
    let configuration = configuration.or_else(|| forming.full_configuration(node));
    let mut status = Status {
        server: node.server(),
        incarnation: node.identity.incarnation,
        cluster: configuration.map(|configuration| configuration.cluster),
        address: node.options.address.clone(),
        role: role_in_words(node).into(),
        notice: notice_in_words(node, forming),
        members: configuration.map_or_else(Vec::new, |configuration| configuration.members.clone()),
        configuration_index: configuration.map_or(Index::ZERO, |configuration| configuration.index),
        sessions: node.open_sessions() as u64,
        client_address: node.options.client_address.clone(),
        joint: configuration.is_some_and(|configuration| configuration.outgoing_voters.is_some()),
        committed_configuration: node.roster.committed_index(),
        damage: node.disk.damage.iter().chain(&node.disk.repair.damage).cloned().collect(),
        full: node.disk.full,
        leader: forming.leader_of_full_list(node),
        ..Status::default()
    };
    if let Some(raft) = &node.raft {
        status.abstains_until = raft.repair_until();
        status.votes = votes(raft.configuration(), raft.server()) && status.abstains_until.is_none();
        status.leader = node.known_leader();
        status.term = raft.term();
        status.last_index = raft.last().index;
        status.durable_index = raft.durable_index();
        status.commit_index = raft.commit_index();
        status.applied_index = raft.applied_index();
        status.snapshot_index = raft.snapshot_index();
        status.time = raft.cluster_time(now);
    }
    if status.role == "removed" {
        // A removed server no longer hears from any leader, so the last one that it knew may be out of date.
        status.leader = None;
        status.votes = false;
    }
    status.counters = all_counters(node);
    let disk = node.disk_watch.notice(now);
    let other_cluster = node.survey.notice.as_deref().into_iter().chain(naming::notice(node));
    let peers = other_cluster.chain(node.old_peers.notice(now));
    for warning in peers.chain(disk.as_deref()).chain(access::exposure(node)) {
        if !status.notice.is_empty() {
            // Other versions split the notice at this separator, so never change it.
            status.notice += "; ";
        }
        status.notice += warning;
    }
    status
}

/// Returns the counters and gauges that aren't part of [`Counters`]. Counter names end in `_total`.
pub(crate) fn named_counters(node: &Node) -> Vec<(String, u64)> {
    let needed = needed_release(|feature| node.levels.agreed(feature) > 0);
    let own = [
        ("connections", node.links.len()),
        ("relayed_connections_total", node.stats.relays),
        ("requests_denied_total", node.stats.denied),
        ("command_limit_bytes", limits::without_headroom(node.options.command_bytes) as u64),
        ("commands_refused_total", node.stats.not_logged),
        ("failure_tolerance", presence::failure_tolerance(node)),
        ("voters_missing", presence::missing_voters(node)),
        ("voters_vacant", vacancies::count(node)),
        ("foreign_seeds", node.survey.foreign_seeds()),
        ("automatic_roles", node.options.autopilot.is_some().into()),
        ("upgrade_held", node.levels.hold.is_some().into()),
        ("upgrade_held_seconds", node.hold().map_or(0, |hold| hold.age.as_secs())),
        ("waiting_period_seconds", crate::admission::waiting_period::seconds_left(node)),
        ("follower_reads_total", node.stats.follower_reads),
        ("slow_calls_total", node.stats.slow_calls),
        ("call_running_ms", crate::admission::sessions::millis(node.call_watch.running())),
        ("comparisons_total", node.stats.comparisons),
        ("differing_copies", node.differences.current()),
        ("version_number", version_number(env!("CARGO_PKG_VERSION"))),
        ("needed_version_number", version_number(needed.map_or("0.1.0", |release| release.version))),
    ];
    let limits = Limit::ALL.iter().map(|limit| {
        let refusals = node.accounts.refusals.get(limit).copied().unwrap_or(0);
        (format!("{}_refusals_total", limit.name().replace('-', "_")), refusals)
    });
    let backup = crate::snapshots::last_backup::age(node).map(|age| ("backup_age_seconds", age.as_secs()));
    let own =
        own.into_iter().chain(backup).chain(repair::counters(node)).map(|(name, value)| (name.into(), value));
    own.chain(limits).chain(node.disk_watch.gauges(node.now)).chain(node.elections.gauges(node.now)).collect()
}

/// Encodes an Atomix version as a number with three digits per component. For example, 0.1.3 becomes 1003.
fn version_number(version: &str) -> u64 {
    version.split(['.', '-', '+']).take(3).fold(0, |number, part| number * 1_000 + part.parse().unwrap_or(0))
}

/// Combines Raft's counters with the engine's.
fn all_counters(node: &Node) -> Counters {
    let raft = node.raft.as_ref().map(atomix_raft::Raft::counters).unwrap_or_default();
    Counters {
        commands_applied: node.stats.commands_applied,
        answered_from_table: node.stats.answered_from_table,
        queries_answered: node.stats.queries_answered,
        // Override Raft's count, which counts a whole batch of reads as one.
        reads_confirmed: node.stats.reads_confirmed,
        sessions_expired: node.stats.sessions_expired,
        snapshots_taken: node.stats.snapshots_taken,
        snapshots_installed: node.stats.snapshots_installed,
        frames_refused: node.stats.frames_refused,
        events_sent: node.stats.events_sent,
        events_resent: node.stats.events_resent,
        sessions_given_up: node.stats.overflows,
        ..raft
    }
}

// Other versions match on these words and on "failed", so never reword them.
fn role_in_words(node: &Node) -> &'static str {
    match (&node.raft, &node.membership) {
        (_, Membership::NonMember(non_member)) if non_member.was_removed => "removed",
        (Some(raft), _) => raft.role().as_str(),
        (None, Membership::Empty { outside_of: Some(_) } | Membership::NonMember(_)) => "joiner",
        (None, Membership::Empty { .. }) if node.joins() && node.options.autopilot.is_none() => "joiner",
        (None, _) => "forming",
    }
}

fn notice_in_words(node: &Node, forming: &Forming) -> String {
    match (&node.membership, &node.raft) {
        _ if forming.leader_of_full_list(node).is_some() => format!(
            "the cluster already has the maximum of {} members. This server will join when a member is \
             removed, and until then its application can use the cluster as a client",
            limits::MEMBERS
        ),
        (Membership::Empty { .. }, _) if let Some((address, refused)) = node.peers.refusals().next() => {
            format!("no vote: {address} rejected this server: {refused}")
        }
        (Membership::Empty { .. }, _) if let Some(reason) = forming.disk_rejection(node) => {
            format!("{NO_VOTE_YET}: {reason}")
        }
        (Membership::Empty { outside_of: Some(cluster) }, _) if node.options.autopilot.is_some() => format!(
            "{NO_VOTE_YET}: cluster {cluster} was asked to add this server. The cluster can only add \
             members while it has a leader, which requires a majority of its voters"
        ),
        (Membership::Empty { outside_of: Some(cluster) }, _) if node.joins() => {
            format!("{NO_VOTE_YET}: cluster {cluster} was asked to add this server")
        }
        (Membership::Empty { outside_of: None }, _) if node.options.autopilot.is_some() => {
            format!("{NO_VOTE_YET}: {}", discovery::why_waiting(node, forming))
        }
        (Membership::Empty { outside_of: None }, _) if node.joins() => {
            let asked: Vec<&str> = node.options.join.iter().map(Address::as_str).collect();
            format!(
                "{NO_VOTE_YET}: this server is trying to join a cluster, but none has responded at {}",
                asked.join(", ")
            )
        }
        (Membership::Empty { outside_of: Some(cluster) }, _) => format!(
            "no vote: the listed servers belong to cluster {cluster}, which has no record of this data \
             directory; to join that cluster as a new member, start this server with --join"
        ),
        (Membership::Empty { outside_of: None }, _) => what_forming_waits_for(node),
        (Membership::Fresh, _) => "no vote: the data directory is being set up".into(),
        (Membership::Adopting(_), _) => {
            format!("{NO_VOTE_YET}: the first configuration is being written to disk")
        }
        (Membership::NonMember(non_member), _) => non_member.notice.clone(),
        (Membership::Failed(failed), _) => failed.status.notice.clone(),
        (Membership::Member { .. }, _) => {
            let notices = [
                node.call_watch.notice(),
                disk::notice(node),
                node.disk.repair.notice(),
                notice_of_addresses(node),
                notice_of_role(node, forming),
                readiness::behind(node)
                    .filter(|_| !node.is_managed_reserve() && node.roster.arrival != Arrival::WithoutCopy),
                interim::notice(node),
            ];
            // Other versions split the notice at this separator, so never change it.
            notices.into_iter().flatten().collect::<Vec<_>>().join("; ")
        }
    }
}

fn own_record(node: &Node) -> Option<&Member> {
    node.configuration()?.member(node.server()?)
}

fn notice_of_addresses(node: &Node) -> Option<String> {
    let notices = new_address::notices(node);
    (!notices.is_empty()).then(|| notices.join("; "))
}

fn notice_of_role(node: &Node, forming: &Forming) -> Option<String> {
    let own = own_record(node);
    let reserve = node.is_reserve();
    let heard = match &node.raft {
        // Raft doesn't track the leader on a reserve member, so reaching any member is enough.
        Some(_) if reserve => !node.peers.outgoing.is_empty(),
        Some(raft) => raft.leader().is_some(),
        None => true,
    };
    let is_newcomer_from_seeds = node.options.autopilot.is_some()
        && matches!(node.membership, Membership::Member { recovered: false });
    match own {
        _ if !heard => forming.why_restored_waits(node).or_else(|| Some(why_no_leader(node, reserve))),
        // A standby that has already reported that it is ready remains ready while it is being promoted.
        _ if !node.roster.arrival.has_been_ready() && readiness::is_being_promoted(node) => {
            Some(format!("{NO_VOTE_YET}: this server's promotion to voter is still in progress"))
        }
        // Report this server as not ready, so that a rolling deployment doesn't go on to replace the voters
        // with servers that would never get a vote.
        Some(own) if is_newcomer_from_seeds && own.kind != MemberKind::Voter && node.has_fixed_leader() => {
            Some(format!(
                "{NO_VOTE_YET}: the leader has a fixed role, so it doesn't promote servers automatically. \
                 Restart the current voters with seeds and their existing data directories, or promote this \
                 server yourself"
            ))
        }
        _ if node.options.autopilot.is_some() && readiness::replaces_voter(node) => Some(format!(
            "{NO_VOTE_YET}: the member list has another voter at this server's address, \
                usually because a data directory was replaced or servers changed addresses. The leader \
                normally corrects this automatically. If it doesn't, check `atomix member list`"
        )),
        Some(own) if joining::lacks_wanted_role(node) => Some(why_lower_role(node, forming, own)),
        _ => arrival::obstacle(node).map(|obstacle| format!("{NO_VOTE_YET}: {obstacle}")),
    }
}

pub(super) fn why_no_leader(node: &Node, reserve: bool) -> String {
    let strangers: Vec<&str> = node.peers.foreign().map(|address| address.as_str()).collect();
    if let Some(former) = former_address::recorded(node).filter(|_| former_address::is_asking(node)) {
        format!(
            "no leader is known; this server's address changed, so it is first checking that no server \
            with the same identity is still running at its former address, {former}"
        )
    } else if let Some((address, refused)) = node.peers.refusals().next() {
        format!("no leader is known; {address} rejected this server: {refused}")
    } else if !strangers.is_empty() {
        format!("no leader is known; these servers belong to another cluster: {}", strangers.join(", "))
    } else if reserve {
        "no other member is reachable".into()
    } else {
        why_not_elected(node)
    }
}

/// Explains why no leader has been elected, as far as this server can tell.
///
/// Voters don't say why they reject a vote, so the message lists both possible reasons. Each voter's own
/// status shows which one applies.
fn why_not_elected(node: &Node) -> String {
    let Some(raft) = &node.raft else { return "no leader is known".into() };
    let reached = |server| server == raft.server() || node.peers.reaches(server);
    if !raft.is_majority(reached) {
        return "no leader is known: a majority of the voters must be reachable".into();
    }
    let refused = raft.refused_by().filter(|server| reached(*server));
    let refused = refused.filter_map(|server| Some(node.record(server)?.peer_address.as_str()));
    let refused = refused.collect::<Vec<_>>().join(", ");
    if refused.is_empty() {
        "no leader is known yet, although a majority of the voters is reachable".into()
    } else {
        format!(
            "no leader is known; {refused} declined to vote for this server. A voter declines if its log \
             is more up to date than this server's, or if its log is corrupt and hasn't been repaired yet"
        )
    }
}

/// Explains why a member that joined has a lower role than its settings ask for.
fn why_lower_role(node: &Node, forming: &Forming, own: &Member) -> String {
    if !forming.is_joining() && node.options.kind == MemberKind::Voter && readiness::replaces_voter(node) {
        return format!(
            "{NO_VOTE_YET}: the member list has another voter at this server's address, usually because a \
             data directory was replaced. If that voter is permanently gone, promote this server and \
             remove that voter (see `atomix member list`)"
        );
    }
    if !forming.is_joining() {
        return "no vote: an operator may have demoted this server, so it won't ask to be promoted again. \
            If this server should have a higher role, run `atomix member promote`"
            .into();
    }
    // Don't count an older member at the same address, because this server will replace it.
    let others = node.configuration().into_iter().flat_map(|configuration| &configuration.members);
    let others = others.filter(|m| m.kind == MemberKind::Voter && m.peer_address != own.peer_address);
    if node.options.kind == MemberKind::Voter && others.count() >= limits::VOTERS {
        return format!("{NO_VOTE_YET}: the cluster already has the maximum of {} voters", limits::VOTERS);
    }
    format!("{NO_VOTE_YET}: this server has joined and is still copying the log")
}

fn what_forming_waits_for(node: &Node) -> String {
    if let Some(reason) = in_memory::refusal(node) {
        return format!("no vote: {reason}");
    }
    let list = bootstrap::listed(node);
    if list.is_empty() {
        return "no vote: no servers are listed to form a cluster with".into();
    }
    if !list.contains(&node.options.address) {
        return format!(
            "no vote: the list of servers doesn't include this server's own address, {}",
            node.options.address
        );
    }
    let missing: Vec<&str> = list
        .iter()
        .filter(|address| bootstrap::known_empty(node, address).is_none())
        .map(|a| a.as_str())
        .collect();
    if missing.is_empty() {
        return format!(
            "{NO_VOTE_YET}: all listed servers have responded, and the one with the lowest address will \
             form the cluster"
        );
    }
    format!(
        "{NO_VOTE_YET}: a new cluster needs every listed server to respond; missing: {}",
        missing.join(", ")
    )
}

/// Returns whether a server is a voter in either the old or the new half of a configuration.
fn votes(configuration: &Configuration, server: ServerId) -> bool {
    let outgoing = configuration.outgoing_voters.as_ref();
    configuration.is_voter(server) || outgoing.is_some_and(|outgoing| outgoing.contains(&server))
}
