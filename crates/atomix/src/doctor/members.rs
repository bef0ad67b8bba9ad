//! Findings about cluster members that are unreachable or lagging, and about how many failures the cluster
//! can tolerate.

use std::collections::BTreeSet;

use atomix_protocol::ServerId;
use atomix_protocol::autopilot::Outlook;

use super::evidence::Evidence;
use super::words::count;
use super::{Finding, ServerReport, Severity, Subject, disks};
use crate::{MemberKind, Status};

pub(super) fn examine(evidence: &Evidence, findings: &mut Vec<Finding>) {
    findings.extend(shrunk(evidence));
    findings.extend(if evidence.leader().is_some() {
        tolerance(evidence)
    } else {
        Some(no_leader(evidence))
    });
    for server in &evidence.servers {
        match &server.status {
            Ok(status) => notices(evidence, server, status, findings),
            Err(reason) => findings.push(unreachable(evidence, server, reason)),
        }
    }
    findings.extend(evidence.servers.iter().filter_map(|server| next_change(evidence, server)));
    findings.extend(zones(evidence));
}

/// Returns what the leader reports about a member. Returns `None` if there is no such report, or if the
/// leader doesn't assign this member's role automatically.
fn outlook<'a>(evidence: &'a Evidence, server: &ServerReport) -> Option<&'a Outlook> {
    let id = server.member.as_ref()?.id;
    let mut outlooks = evidence.leader()?.setup.as_ref()?.outlooks.iter();
    outlooks.find(|outlook| outlook.server == id && outlook.is_managed)
}

fn next_change(evidence: &Evidence, server: &ServerReport) -> Option<Finding> {
    let Outlook { server: id, next, .. } = outlook(evidence, server).filter(|it| !it.next.is_empty())?;
    let problem = format!("{} (server {id}) {next}, unless a member joins or leaves first", server.address);
    Some(Finding::new(
        Severity::Advice,
        Subject::NextChange,
        &problem,
        "no action is needed, because the leader makes this change automatically",
    ))
}

/// Reports a zone whose failure would leave the voters without a majority. A cluster in a single zone gets no
/// finding.
fn zones(evidence: &Evidence) -> Option<Finding> {
    let zone_of =
        |server| outlook(evidence, server).map(|it| it.zone.as_str()).filter(|zone| !zone.is_empty());
    let zones: BTreeSet<&str> = evidence.servers.iter().filter_map(zone_of).collect();
    let all = evidence.voters().count();
    let voters_in = |zone| evidence.voters().filter(|voter| zone_of(voter) == Some(zone)).count();
    let zone = zones.iter().copied().find(|zone| zones.len() > 1 && all - voters_in(zone) <= all / 2)?;
    let problem = format!(
        "zone {zone} has {} of {all} voters, so the cluster will stop if that zone fails",
        voters_in(zone)
    );
    Some(Finding::new(
        Severity::Advice,
        Subject::Tolerance,
        &problem,
        "run instances in at least three zones",
    ))
}

/// Returns how many more voters can fail without losing the quorum, or `None` if there are already too few
/// ready voters.
pub(super) fn survives(evidence: &Evidence) -> Option<usize> {
    let quorum = evidence.voters().count() / 2 + 1;
    evidence.voters().filter(|voter| is_ready(voter)).count().checked_sub(quorum)
}

fn is_ready(server: &ServerReport) -> bool {
    server.status.as_ref().is_ok_and(Status::is_ready)
}

fn no_leader(evidence: &Evidence) -> Finding {
    let all = evidence.voters().count();
    let answering = evidence.voters().filter(|voter| voter.status.is_ok()).count();
    let mut problem = match all {
        0 => "the cluster has no leader: none of the listed servers is a member of a cluster".into(),
        _ => format!(
            "the cluster has no leader: {answering} of {all} voters are responding, and an election needs \
             {}",
            all / 2 + 1
        ),
    };
    if evidence.newest().is_some_and(|status| status.joint) {
        problem += "; a membership change is in progress, so an election also needs a majority of the \
             previous voters";
    }
    let remedy = if answering > all / 2 || all == 0 {
        "see the findings for the individual servers to learn what each one is waiting for"
    } else {
        "start the missing voters, or fix the network between them. Don't restore the cluster if those \
         voters might still come back, because you would lose any writes that only they have. If they are \
         permanently lost, first copy the data directories of any servers with ephemeral disks to \
         persistent storage, because stopping those servers may discard the only copies of the data. Then \
         create a new cluster by running `atomix restore` on the most up-to-date remaining data \
         directory, or on a backup if no directory remains"
    };
    Finding::new(Severity::Critical, Subject::NoLeader, &problem, remedy)
}

/// Returns the number of voters that left without being replaced, or `None` if the leader reports none.
fn vacant_votes(evidence: &Evidence) -> Option<u64> {
    evidence.leader()?.gauge("voters_vacant").filter(|vacant| *vacant > 0)
}

fn shrunk(evidence: &Evidence) -> Option<Finding> {
    let all = evidence.voters().count() as u64;
    let former = all.saturating_add(vacant_votes(evidence)?);
    let (severity, outlook) = match survives(evidence) {
        None | Some(0) => (Severity::Critical, "no more failures".into()),
        Some(more) => (Severity::Warning, count(more as u64, "more failure")),
    };
    let problem = format!("the cluster has shrunk to {all} of {former} voters and can survive {outlook}");
    let remedy = format!(
        "start servers with the same seeds until {former} are running; if the cluster is meant to be \
         smaller, lower `voters` on all servers"
    );
    Some(Finding::new(severity, Subject::Tolerance, &problem, &remedy))
}

fn tolerance(evidence: &Evidence) -> Option<Finding> {
    let all = evidence.voters().count();
    let unready = evidence.voters().filter(|voter| !is_ready(voter));
    let unready: Vec<&str> = unready.map(|voter| voter.address.as_str()).collect();
    if unready.is_empty() {
        // Warn about two voters, because the second one adds a point of failure without adding fault
        // tolerance. A single voter is assumed to be deliberate.
        let problem = "the cluster has 2 voters and will stop if either one fails";
        let remedy = "start a third server with the same seeds, or with `atomix serve --join` if the cluster \
            has fixed roles";
        let is_pair = all == 2 && vacant_votes(evidence).is_none();
        return is_pair.then(|| Finding::new(Severity::Warning, Subject::Tolerance, problem, remedy));
    }
    let (severity, outlook) = match survives(evidence) {
        None => (Severity::Critical, "too few voters are ready to form a majority".into()),
        Some(0) => (Severity::Critical, "the cluster can survive no more failures".into()),
        Some(more) => {
            (Severity::Warning, format!("the cluster can survive {}", count(more as u64, "more failure")))
        }
    };
    let problem =
        format!("{outlook}; of {}, these are not ready: {}", count(all as u64, "voter"), unready.join(", "));
    let remedy = "don't stop any other server until these servers are ready; see their individual \
         findings for what to do";
    Some(Finding::new(severity, Subject::Tolerance, &problem, remedy))
}

fn unreachable(evidence: &Evidence, server: &ServerReport, reason: &str) -> Finding {
    let address = &server.address;
    let Some(id) = server.member.as_ref().map(|member| member.id) else {
        let problem =
            format!("{address} is not responding, and no member of the cluster has that address: {reason}");
        let remedy = "remove the address from your clients' server list, or fix the network connection to that \
             server";
        return Finding::new(Severity::Warning, Subject::Unreachable, &problem, remedy);
    };
    let problem = format!("{address} (server {id}) is not responding: {reason}");
    if evidence
        .leader()
        .and_then(|leader| leader.setup.as_ref())
        .is_some_and(|it| it.held_votes.contains(&id))
    {
        return held_vote(evidence, id, &problem);
    }
    if let Some(outlook) = outlook(evidence, server) {
        let (severity, remedy) = if !is_voter(server) {
            // This is only advice, because old instances normally remain in the member list for a while after
            // a deployment.
            (Severity::Advice, "restart the server, or wait for the leader to remove it")
        } else if outlook.next.is_empty() {
            (
                Severity::Warning,
                "restart the server, or start another instance, which will replace it automatically",
            )
        } else {
            (
                Severity::Warning,
                "restart the server, or wait for the leader to make another server a voter in its place; \
                 new instances may not become ready until then",
            )
        };
        return Finding::new(severity, Subject::Unreachable, &problem, remedy);
    }
    let is_replaced = |other: &ServerReport| other.member.is_none() && other.address == *address;
    let remedy = if evidence.servers.iter().any(is_replaced) {
        "restart the server with its existing data directory. Don't use an empty directory unless the \
         original is lost and the other servers have a leader. In that case, start the server with an \
         empty directory and its seeds (or `--join` if the cluster has fixed roles)"
            .into()
    } else if evidence.leader().is_some() {
        format!(
            "start the server, or check the network; if the server is permanently lost, run `atomix \
             member remove {id}` and start another server with `--join`"
        )
    } else {
        // Don't suggest removing the member, because that requires a leader.
        "start the server, or check the network".into()
    };
    Finding::new(Severity::Warning, Subject::Unreachable, &problem, &remedy)
}

fn is_voter(server: &ServerReport) -> bool {
    server.member.as_ref().is_some_and(|member| member.kind == MemberKind::Voter)
}

/// Reports a missing voter that the leader won't replace, because the replacement would have an ephemeral
/// disk. Only the operator knows whether the missing voter is coming back.
fn held_vote(evidence: &Evidence, id: ServerId, silence: &str) -> Finding {
    let mut problem = format!(
        "{silence}; this server remains a voter so that servers with persistent disks stay in the \
         majority. New instances with ephemeral disks won't become ready until it comes back or is \
         replaced"
    );
    let waiting = evidence
        .members()
        .filter(|(server, status)| !is_voter(server) && status.is_serving() && !status.is_ready());
    let waiting: Vec<&str> = waiting.map(|(server, _)| server.address.as_str()).collect();
    if !waiting.is_empty() {
        problem += &format!(" (waiting: {})", waiting.join(", "));
    }
    let remedy = format!(
        "if the server can be brought back, don't remove it; restart it with its data directory. If it \
         is permanently gone, start a replacement with a persistent disk, or run `atomix member remove \
         {id}`, which lets ephemeral disks take the majority. Until then, don't stop another voter unless \
         you are stopping the whole cluster and will restart it from its persistent disks"
    );
    Finding::new(Severity::Warning, Subject::Unreachable, &problem, &remedy)
}

/// Adds the findings that are based on a server's own status and notice.
fn notices(evidence: &Evidence, server: &ServerReport, status: &Status, findings: &mut Vec<Finding>) {
    let address = &server.address;
    // If the notice includes the TLS warning, that warning is always at the end.
    let (notice, warning) = status.notice.split_once("warning: ").unwrap_or((&status.notice, ""));
    let notice = notice.trim_end_matches("; ");
    if let Some((problem, remedy)) = warning.rsplit_once(": ") {
        findings.push(Finding::new(
            Severity::Advice,
            Subject::Notice,
            &format!("{address}: {problem}"),
            remedy,
        ));
    }

    let Some(member) = &server.member else {
        return findings.push(non_member(evidence, server, status, notice));
    };
    let leader = evidence.leader().and_then(|leader| leader.status.as_ref().ok());
    let follows_log = member.kind != MemberKind::Reserve && status.role != "failed";
    // Leave a hung resource to the `calls` module, which reports it in more detail. That module needs the
    // server's `Setup`, so we still report the problem here if the doctor couldn't read the `Setup`.
    if status.resource_hangs() && server.setup.is_some() {
        return;
    }
    let lags = status.leader.is_none() || notice.contains(Status::CATCHING_UP);
    if let Some(leader) = leader.filter(|_| follows_log && lags) {
        let behind = leader.commit_index.0.saturating_sub(status.applied_index.min(status.durable_index).0);
        let problem = format!("{address} lags behind the leader by {behind} committed log entries: {notice}");
        let remedy = "if the server is new or just restarted, give it time to catch up; otherwise check its \
            disk, its CPU, and its network connection to the leader";
        findings.push(Finding::new(Severity::Warning, Subject::Lag, &problem, remedy));
    } else if !notice.is_empty() && disks::findings_of(server, status).is_empty() {
        let remedy = "check that server's log for details, and run `atomix doctor` again to see whether the \
            problem persists";
        findings.push(Finding::new(
            Severity::Warning,
            Subject::Notice,
            &format!("{address}: {notice}"),
            remedy,
        ));
    }
}

/// Returns the finding for a server that responds but isn't a cluster member.
fn non_member(evidence: &Evidence, server: &ServerReport, status: &Status, notice: &str) -> Finding {
    let ours = evidence.newest().and_then(|newest| newest.cluster);
    let is_copy = evidence.members().any(|(_, member)| member.incarnation == status.incarnation);
    let (what, remedy) = match status.cluster {
        Some(theirs) if ours.is_some_and(|ours| ours != theirs) => (
            format!("belongs to another cluster, {theirs}"),
            "remove this server from your clients' server list",
        ),
        _ if is_copy => (
            "is running on a copy of a member's data directory".into(),
            "stop this server, but don't delete its directory until you are sure that the directory is \
             the copy and not the original. To add a new server, start it with an empty data directory \
             and either seeds or `--join`",
        ),
        _ if status.role == "removed" => (
            "was removed from the cluster".into(),
            "stop this server, and remove it from your clients' server list",
        ),
        _ => (
            format!("is not a member of the cluster: {notice}"),
            "if this server should be a member, check its log to see why it isn't; otherwise, remove it \
             from your clients' server list",
        ),
    };
    Finding::new(Severity::Warning, Subject::Notice, &format!("{} {what}", server.address), remedy)
}
