//! Findings about the members: who answers, who keeps up, and how stable the leadership is.

use super::evidence::Evidence;
use super::words::count;
use super::{Finding, ServerReport, Severity, Subject, disks};
use crate::{MemberKind, Status};

/// Elections within ten minutes from which on they are a finding. A rolling restart after crashes has fewer.
const FREQUENT_ELECTIONS: u64 = 4;
/// Beginning of the names of the gauges that count recent elections by cause.
const BY_CAUSE: &str = "recent_elections_";

pub(super) fn examine(evidence: &Evidence, findings: &mut Vec<Finding>) {
    findings.extend(tolerance(evidence));
    for server in &evidence.servers {
        match &server.status {
            Ok(status) => notices(evidence, server, status, findings),
            Err(reason) => findings.push(unreachable(server, reason)),
        }
    }
    findings.extend(elections(evidence));
}

fn voters(evidence: &Evidence) -> impl Iterator<Item = &ServerReport> {
    let is_voter = |server: &&ServerReport| {
        server.member.as_ref().is_some_and(|member| member.kind == MemberKind::Voter)
    };
    evidence.servers.iter().filter(is_voter)
}

/// Returns the number of voters that may fail now. `None` if too few are ready.
pub(super) fn survives(evidence: &Evidence) -> Option<usize> {
    let quorum = voters(evidence).count() / 2 + 1;
    voters(evidence).filter(|voter| is_ready(voter)).count().checked_sub(quorum)
}

fn is_ready(server: &ServerReport) -> bool {
    server.status.as_ref().is_ok_and(Status::is_ready)
}

fn tolerance(evidence: &Evidence) -> Option<Finding> {
    let all = voters(evidence).count();
    if evidence.leader().is_none() {
        let answering = voters(evidence).filter(|voter| voter.status.is_ok()).count();
        let problem = match all {
            0 => "no server leads: the cluster is not formed yet".into(),
            _ => format!("no server leads: {answering} of {all} voters answer, and it takes {}", all / 2 + 1),
        };
        let remedy = if answering > all / 2 || all == 0 {
            "an election may be under way; if this lasts, follow the notices of the servers"
        } else {
            "start the missing voters; if they are lost for good, make a new cluster with `atomix restore`"
        };
        return Some(Finding::new(Severity::Critical, Subject::NoLeader, problem.as_str(), remedy));
    }

    let unready = voters(evidence).filter(|voter| !is_ready(voter));
    let unready: Vec<&str> = unready.map(|voter| voter.address.as_str()).collect();
    if unready.is_empty() {
        // One server is a deliberate choice. A second one adds a way to fail, and no safety.
        return (all == 2).then(|| {
            let problem = "the cluster has 2 voters, and stops if either fails";
            Finding::new(
                Severity::Warning,
                Subject::Tolerance,
                problem,
                "add a third with `atomix member add`",
            )
        });
    }
    let (severity, outlook) = match survives(evidence) {
        None => (Severity::Critical, "too few voters are ready for a majority".into()),
        Some(0) => (Severity::Critical, "the cluster survives no further failure".into()),
        Some(more) => {
            (Severity::Warning, format!("the cluster survives {}", count(more as u64, "more failure")))
        }
    };
    let problem = format!("{outlook}: of {all} voters, not ready: {}", unready.join(", "));
    let remedy = "stop no other server until these are ready; the findings about them say how";
    Some(Finding::new(severity, Subject::Tolerance, &problem, remedy))
}

fn unreachable(server: &ServerReport, reason: &str) -> Finding {
    let address = &server.address;
    let (problem, remedy) = match &server.member {
        Some(member) => (
            format!("{address} (server {}) does not answer: {reason}", member.id),
            format!(
                "start it, or check the network; if it is lost for good, run `atomix member remove {}`, and add another",
                member.id
            ),
        ),
        None => (
            format!("{address} does not answer, and is no member's address: {reason}"),
            "remove it from the list of servers that clients use, or mend the way to it".into(),
        ),
    };
    Finding::new(Severity::Warning, Subject::Unreachable, &problem, &remedy)
}

/// Reports what a server says of itself.
fn notices(evidence: &Evidence, server: &ServerReport, status: &Status, findings: &mut Vec<Finding>) {
    let address = &server.address;
    // The warning about TLS comes last.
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
        let problem =
            format!("{address} is no member of this cluster; its role is {}. {notice}", status.role);
        let remedy =
            "add it with `atomix member add`, or remove it from the list of servers that clients use";
        return findings.push(Finding::new(Severity::Warning, Subject::Notice, problem.trim_end(), remedy));
    };
    let leaders_commit = evidence.leader().and_then(|leader| leader.status.as_ref().ok());
    let follows_log = member.kind != MemberKind::Reserve && status.role != "failed";
    let lags = status.leader.is_none() || notice.contains(Status::CATCHING_UP);
    if let Some(leader) = leaders_commit.filter(|_| follows_log && lags) {
        let own = status.applied_index.min(status.durable_index);
        let behind = leader.commit_index.0.saturating_sub(own.0);
        let problem = format!("{address} lags: it lacks {behind} committed entries; {notice}");
        let remedy = "a new or restarted server needs a while; otherwise check its disk, its CPU, and the network between it and the leader";
        findings.push(Finding::new(Severity::Warning, Subject::Lag, &problem, remedy));
    } else if !notice.is_empty() && disks::findings_of(server, status).is_empty() {
        let remedy = "follow the notice; the server's log has more";
        findings.push(Finding::new(
            Severity::Warning,
            Subject::Notice,
            &format!("{address}: {notice}"),
            remedy,
        ));
    }
}

fn elections(evidence: &Evidence) -> Option<Finding> {
    // A restarted server has forgotten the elections before.
    let recent = evidence.members().filter_map(|(server, _)| server.gauge("recent_elections")).max()?;
    if recent < FREQUENT_ELECTIONS {
        return None;
    }
    // Followers only see that their leader is gone. So a cause that a leader has noted says more.
    let gauges =
        evidence.members().flat_map(|(server, _)| server.gauges.iter().map(move |gauge| (server, gauge)));
    let causes =
        gauges.filter_map(|(server, (name, times))| Some((name.strip_prefix(BY_CAUSE)?, server, *times)));
    let causes = causes.filter(|(.., times)| *times > 0);
    let likeliest =
        causes.max_by_key(|(cause, _, times)| (*times * 2 >= recent && *cause != "leader_silent", *times));
    let (cause, remedy) = match likeliest {
        Some(("slow_disk", server, _)) => (
            format!("the disk of {} was slow", server.address),
            "give the log a faster disk, or one of its own",
        ),
        Some(("full_disk", server, _)) => {
            (format!("the disk of {} was full", server.address), "delete data, or enlarge the volume")
        }
        Some(("quorum_lost", server, _)) => (
            format!("{} led, and lost contact with the majority", server.address),
            "check the network between the servers; on a slow one, raise `election-timeout`",
        ),
        _ => (
            "leaders fell silent".into(),
            "look in the servers' logs for crashes and restarts; if servers pause or lack CPU, raise `election-timeout`",
        ),
    };
    let problem = format!("{recent} elections in the last 10 minutes, mostly because {cause}");
    Some(Finding::new(Severity::Warning, Subject::Elections, &problem, remedy))
}
