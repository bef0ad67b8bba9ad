//! Turns the engine's notices into log messages. The engine does no I/O, so it can't log them itself.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use atomix_engine::{DiskChange, Engine, KeptVote, Notice, Role, Split, Step};
use atomix_protocol::access::Denial;
use atomix_protocol::advice::REJOIN;
use atomix_protocol::durable::REACH_UNKNOWN;
use atomix_protocol::slow_call::SlowCall;
use atomix_protocol::status::Status;
use atomix_protocol::text::brief;
use atomix_protocol::{Address, LocalTime, ServerId};
use tracing::{debug, error, info, warn};

/// The maximum number of access denials to log per `PERIOD`, so that an unauthorized client can't fill the
/// disk with log messages.
const DENIALS: u32 = 10;
const PERIOD: Duration = Duration::from_secs(10);
const FIRST_REMINDER: Duration = Duration::from_secs(5);
const REMINDER: Duration = Duration::from_secs(30);
/// The reason to log for a denial that doesn't involve a specific path.
const NO_RULE: &str = "no access rule mentions this client, or the server doesn't recognize its request. To \
    give the client access, run `atomix permit add`";

/// Logs notices, and keeps the state needed to avoid logging too often.
#[derive(Default)]
pub(crate) struct NoticeLog {
    period_ends: LocalTime,
    /// The number of denials logged in the current period.
    logged: u32,
    /// The number of denials suppressed since the last one that was logged.
    suppressed: u64,
    /// The set of voters that was logged most recently.
    voters: BTreeSet<ServerId>,
    /// When to log the next reminder that this server hasn't joined a cluster yet.
    next_reminder: Option<LocalTime>,
}

impl NoticeLog {
    pub(crate) fn write(&mut self, now: LocalTime, (server, term): (u64, u64), notice: &Notice) {
        let Notice::Denied { client, host, denial, missing } = notice else {
            return log(server, term, notice);
        };
        if let Some(suppressed) = self.admit_denial(now) {
            let reason = match (missing, denial) {
                (Some(missing), _) => missing.to_string(),
                (None, Denial::Forbidden) => NO_RULE.into(),
                (None, denial) => denial.to_string(),
            };
            info!(server, term, client, host, suppressed, "a client was refused: {reason}");
        }
    }

    /// Logs the current voters if they changed. During a membership change, the list includes the outgoing
    /// voters.
    pub(crate) fn follow_voters(&mut self, engine: &Engine) {
        let Some(raft) = engine.raft() else { return };
        let configuration = raft.configuration();
        let voters = configuration.voters().chain(configuration.outgoing_voters.iter().flatten().copied());
        let voters: BTreeSet<ServerId> = voters.collect();
        if voters != self.voters {
            self.voters = voters;
            let voters = Vec::from_iter(self.voters.iter().map(ToString::to_string)).join(",");
            info!(server = raft.server().0, term = raft.term().0, voters, "the voters have changed");
        }
    }

    /// Logs why a server with seeds hasn't joined a cluster yet, first after `FIRST_REMINDER` and then every
    /// `REMINDER`.
    pub(crate) fn follow_wait(&mut self, now: LocalTime, status: &Status) {
        if status.server.is_some() || !status.notice.starts_with(Status::NO_VOTE_YET) {
            self.next_reminder = None;
        } else if *self.next_reminder.get_or_insert(now + FIRST_REMINDER) <= now {
            self.next_reminder = Some(now + REMINDER);
            warn!("{}", status.notice);
        }
    }

    /// Applies the rate limit to a denial. Returns `None` if it should be suppressed, and otherwise the
    /// number of denials that were suppressed since the last logged one.
    fn admit_denial(&mut self, now: LocalTime) -> Option<u64> {
        if now >= self.period_ends {
            self.period_ends = now + PERIOD;
            self.logged = 0;
        }
        if self.logged == DENIALS {
            self.suppressed += 1;
            return None;
        }
        self.logged += 1;
        Some(mem::take(&mut self.suppressed))
    }
}

fn log(server: u64, term: u64, notice: &Notice) {
    match notice {
        Notice::Role { role, term, leader } => {
            let leader = leader.map_or(0, |id| id.0);
            if matches!(role, Role::Leader | Role::Follower) {
                info!(server, term = term.0, role = role.as_str(), leader, "role changed");
            } else {
                debug!(server, term = term.0, role = role.as_str(), leader, "role changed");
            }
        }
        Notice::Differs { .. } | Notice::CopyDiffers { .. } | Notice::ReleasesDiffer { .. } => {
            log_difference(server, term, notice)
        }
        Notice::Stopped { path, reason } => warn!(server, term, path, "{}", brief(reason)),
        Notice::SlowCall(call) => log_call(server, term, call, false),
        Notice::HungCall(call) => log_call(server, term, call, true),
        Notice::MissedPanic => {
            warn!(
                server,
                term,
                "a resource panicked on the leader but not on this server, so their copies of it may \
                 differ; run `atomix doctor`"
            )
        }
        Notice::Refused { link, detail } => debug!(server, term, %link, detail, "a connection was refused"),
        Notice::Rejected { address, detail } => {
            warn!(server, term, address = %brief(address), detail, "another server rejected this server")
        }
        Notice::RestoredWaits(reason) => warn!(server, term, "{reason}"),
        Notice::Expired(session, client) => {
            info!(server, term, session = session.0, client = client.to_string(), "session expired")
        }
        Notice::Intervention(report) => crate::interventions::log(server, term, report),
        Notice::Audit(record) => crate::audit::log(server, record),
        Notice::UpgradeHeld(Some(time)) => {
            info!(
                server,
                term,
                "upgrades are held for {time:?}: new features will remain disabled during that time so that \
                 you can still roll back"
            )
        }
        Notice::UpgradeHeld(None) => {
            info!(
                server,
                term,
                "upgrades are held: new features will remain disabled until you run `atomix upgrade \
                 finish`, so you can still roll back"
            )
        }
        Notice::HoldEnded => {
            info!(server, term, "the upgrade is no longer held; there were no new features to enable")
        }
        Notice::UpgradeFinished(levels) => {
            let switched_on = brief(levels.join(", "));
            info!(
                server,
                term,
                switched_on,
                "the upgrade is finished: from now on, every server must run this release or a newer one"
            )
        }
        Notice::SnapshotInstalled(index) => info!(server, term, index = index.0, "snapshot installed"),
        Notice::SnapshotTaken(index) => info!(server, term, index = index.0, "snapshot taken"),
        other => log_membership(server, term, other),
    }
}

/// Logs a notice about cluster membership, and passes any other notice on to `log_roles`.
fn log_membership(server: u64, term: u64, notice: &Notice) {
    match notice {
        Notice::Member { cluster, server } => {
            info!(server = server.0, %cluster, "this server is a member of the cluster")
        }
        Notice::OtherCluster(problem) | Notice::TooOld(problem) => warn!(server, term, "{problem}"),
        Notice::OneCluster => {
            info!(server, term, "the seed addresses no longer point to a different cluster")
        }
        Notice::NewIdentity => info!(
            "this data directory is a copy of another server's but contains no \
            data, so this server is taking a new identity"
        ),
        Notice::Joiner { cluster, asks: true } => {
            info!(%cluster, "this server is joining the cluster and can't vote yet")
        }
        Notice::Joiner { cluster, asks: false } => {
            warn!(%cluster, "this server can't vote because the listed servers already form a cluster that \
                 doesn't include this data directory; to join that cluster, start this server with \
                 `--join`");
        }
        Notice::AllPersistent(reason) => error!("{reason}"),
        Notice::WaitingPeriod(time) => warn!(
            server,
            term,
            "this server's data was restored or copied, so clients may still hold locks that it doesn't record. \
             New locks wait for {time:?}, but reads and writes don't"
        ),
        Notice::PromotionNotRequested => {
            warn!(
                server,
                term,
                "this server has a lower role than the one in its settings. An operator may have demoted \
                 the server, so it won't request a promotion automatically. To give it the higher role, \
                 run `atomix member promote`"
            );
        }
        Notice::Configuration { index, members, joint } => {
            info!(server, term, index = index.0, members, joint, "configuration committed");
        }
        Notice::Moved { server: member, address } => {
            info!(server, term, member = member.0, address = %brief(address), "a member has a new \
                address, which the leader is recording in the member list")
        }
        Notice::AddressKept(reason) => warn!(server, term, "{reason}"),
        Notice::Joining { address, index } => {
            info!(server, term, address = %brief(address), index = index.0, "a server is joining the cluster")
        }
        Notice::Removed { configuration } => {
            warn!(
                server,
                term,
                index = configuration.0,
                "this server was removed from the cluster and can no longer vote. If you want it to rejoin, \
                 {REJOIN}"
            );
        }
        Notice::BootstrapDiffers => {
            warn!(
                server,
                term,
                "the servers listed at startup differ from the cluster's current members, so this server \
                 will use the current members instead"
            )
        }
        other => log_roles(server, term, other),
    }
}

/// Logs a notice about role changes, outages or a departing server, and passes any other notice on to
/// `log_disk`.
fn log_roles(server: u64, term: u64, notice: &Notice) {
    match notice {
        Notice::Step { step, promoted, demoted } => {
            let named = |id, address: &Option<Address>| {
                format!("server {id} at {}", brief(address.clone().unwrap_or_default()))
            };
            let promotion =
                step.promote.map(|(id, kind)| format!("{} {}", named(id, promoted), Step::fate(Some(kind))));
            let demotion =
                step.demote.map(|(id, kind)| format!("{} {}", named(id, demoted), Step::fate(kind)));
            let change = Vec::from_iter(promotion.into_iter().chain(demotion)).join(", and ");
            info!(server, term, "{change}, because {}", step.reason)
        }
        Notice::Voter { server: member, address, is_lost: true, tolerance } => {
            warn!(server, term, member = member.0, address = %brief(address), failure_tolerance = tolerance, "a voter is not responding")
        }
        Notice::Voter { server: member, address, is_lost: false, tolerance } => {
            info!(server, term, member = member.0, address = %brief(address), failure_tolerance = tolerance, "a voter is responding again")
        }
        Notice::Outage { time, reason } => {
            warn!(
                server,
                term, "this server has had no leader for {time:.0?} ({reason}); run `atomix doctor`"
            )
        }
        Notice::OutageEnded { time, leader: Some(leader) } => {
            info!(server, term, leader = leader.0, "this server has a leader again after {time:.0?}")
        }
        Notice::OutageEnded { time, leader: None } => {
            info!(server, term, "this server regained contact with another member after {time:.0?}")
        }
        Notice::StopTakesMajority => warn!(
            server,
            term,
            "stopping this server leaves the cluster without a majority, so the cluster will be unavailable \
             until enough voters have restarted"
        ),
        Notice::KeepsVote { cause, is_needed } => log_kept_vote(server, term, *cause, *is_needed),
        Notice::AwaitsSuccessor(time) => warn!(
            server,
            term,
            "this server is the last voter and has an ephemeral disk, so the cluster's data will be lost \
             unless another server takes over within {time:.0?}"
        ),
        Notice::Leaving { has_left: true, .. } => info!(server, term, "this server has left the cluster"),
        Notice::Leaving { is_last: true, .. } => {
            info!(
                server,
                term, "this server remains a member, because no other server can take over its vote"
            )
        }
        // A failure to leave is reported as `ServerError::StillMember` when the server stops.
        Notice::Leaving { .. } => {}
        other => log_corruption(server, term, other),
    }
}

fn log_kept_vote(server: u64, term: u64, cause: KeptVote, is_needed: bool) {
    let why = match cause {
        KeptVote::PersistentMajority => {
            "transferring the vote to one of the available servers, which all have ephemeral disks, would \
             leave the voters with persistent disks without a majority"
        }
        KeptVote::NoSuccessor => "no other server is available to take over the vote",
        KeptVote::NotMoved => "no leader transferred the vote to another server in time",
    };
    let remove = format!("`atomix member remove {server}`");
    let advice = if is_needed {
        format!(
            "Don't delete this server's data directory, because the voters that are still running don't \
             form a majority. To retire this server, start it again, remove any voters that are \
             permanently lost, and then run {remove}"
        )
    } else {
        format!(
            "If this server will restart with the same data directory, don't remove it, even if you are \
             stopping the whole cluster for maintenance. Otherwise, run {remove} or start a replacement \
             with a persistent disk before you stop another voter"
        )
    };
    // Only warn if the reason is to keep a majority of persistent disks. The other reasons are routine,
    // because they occur in every restart of a cluster without standbys.
    if cause == KeptVote::PersistentMajority {
        warn!(server, term, "this server is stopping but will remain a voter, because {why}. {advice}");
    } else {
        info!(server, term, "this server is stopping but will remain a voter, because {why}. {advice}");
    }
}

fn log_call(server: u64, term: u64, call: &SlowCall, hangs: bool) {
    let SlowCall { path, operation, session, client, duration, age } = call;
    let session = session.map(|session| session.0);
    if hangs {
        error!(
            server,
            term,
            path,
            operation,
            session,
            client,
            "a call into a resource's code has been stuck for {duration:.1?}, so this server is not ready \
             and can't be the leader. Fix the resource's code, then restart the server"
        );
    } else {
        let verb = if age.is_some() { "has taken" } else { "has been running for" };
        warn!(
            server,
            term,
            path,
            operation,
            session,
            client,
            "a slow call into a resource's code {verb} {duration:.1?}, delaying other requests"
        );
    }
}

/// Logs that the servers' copies of a resource have diverged.
fn log_difference(server: u64, term: u64, notice: &Notice) {
    match notice {
        Notice::Differs { path, index, split, stopped, is_upgrade } => {
            let sides = sides_of(split);
            let index = index.0;
            let copies = if *is_upgrade {
                "servers have had different copies of this resource since an upgrade, probably because of a \
                 code change that isn't guarded by `cx.revision()`"
            } else {
                "servers have different copies of this resource"
            };
            let outcome = if *stopped { ", so the resource was stopped" } else { "" };
            error!(server, term, path, index, sides, "{copies}{outcome}; run `atomix doctor`");
        }
        Notice::CopyDiffers { path, split } => {
            let sides = sides_of(split);
            let majority = if split.has_majority { "" } else { ", and no majority agrees" };
            error!(
                server,
                term, path, sides, "this resource differs between members{majority}; run `atomix doctor`"
            );
        }
        Notice::ReleasesDiffer { path, index, follower } => warn!(
            server,
            term,
            path,
            index = index.0,
            follower = follower.0,
            "a follower running a different executable produced different responses, events or timers for \
             this resource; roll back the upgrade, and guard the code change with `cx.revision()`"
        ),
        _ => {}
    }
}

/// Formats the groups of members whose copies agree with each other, for example as `1, 4 | 2`.
fn sides_of(split: &Split) -> String {
    let sides =
        split.sides.iter().map(|side| Vec::from_iter(side.iter().map(ToString::to_string)).join(", "));
    Vec::from_iter(sides).join(" | ")
}

/// Logs a notice about corrupt or missing data.
fn log_corruption(server: u64, term: u64, notice: &Notice) {
    match notice {
        Notice::Corrupt { damage, repair_until: Some(until) } => {
            let damage = damage.join("; ");
            let until = match *until {
                REACH_UNKNOWN => "the end of the leader's log".to_owned(),
                until => until.to_string(),
            };
            warn!(
                server,
                term,
                damage,
                until,
                "part of the log is corrupt; this server won't vote until the leader resends the lost entries"
            );
        }
        Notice::Corrupt { damage, repair_until: None } => {
            warn!(server, term, damage = damage.join("; "), "a file is corrupt, but no data was lost")
        }
        Notice::Repaired(index) => {
            info!(
                server,
                term,
                index = index.0,
                "the corrupt log was repaired, and this server can vote again"
            )
        }
        Notice::FilesCorrupt { damage, repeats: 0 } => warn!(
            server,
            term,
            damage,
            "stored data is corrupt; this server still has the data in memory and is replacing the files \
             with a snapshot. Check the disk"
        ),
        Notice::FilesCorrupt { damage, repeats } => error!(
            server,
            term,
            damage,
            repeats,
            "stored data became corrupt again soon after a repair; this server will keep repairing the \
             data, with longer pauses between repairs. If another voter is down or the cluster has no \
             leader, keep this server running. Otherwise, replace the disk"
        ),
        Notice::FilesReplaced => info!(server, term, "the corrupt files were replaced"),
        Notice::Forgetful { server: follower, address } => {
            warn!(
                server,
                term,
                follower = follower.0,
                address = %brief(address),
                "a member is missing log entries that it had acknowledged, but it reports no corrupt files. \
                 Don't empty its data directory while another voter is down or the cluster has no leader. \
                 Otherwise, if the directory was replaced by an older copy, move it aside and start the \
                 member with an empty directory and its seeds (or with `--join` if the cluster uses fixed \
                 roles)"
            );
        }
        other => log_disk(server, term, other),
    }
}

/// Logs a notice about the disk's space or health.
fn log_disk(server: u64, term: u64, notice: &Notice) {
    match notice {
        Notice::Full(true) => {
            warn!(
                server,
                term,
                "the disk is full except for its reserved space, so this server accepts only requests that \
                 delete or release something. Never delete files in the data directory. Instead, enlarge \
                 the volume or use a client to delete data that you no longer need"
            );
        }
        Notice::Full(false) => info!(server, term, "the disk has free space again"),
        Notice::Disk(change) => log_disk_change(server, term, *change),
        Notice::Failed { why, told } => {
            let successor = told.map_or(0, |id| id.0);
            error!(
                server,
                term,
                successor,
                "the disk failed: {why}. This server no longer handles requests, except to report its \
                 status. Repair the disk, then restart the server"
            );
        }
        other => error!(server, term, notice = ?other, "no log message is defined for this notice"),
    }
}

fn log_disk_change(server: u64, term: u64, change: DiskChange) {
    match change {
        DiskChange::Hangs(waited) => error!(
            server,
            term,
            waited_ms = waited.as_millis(),
            "the disk is not responding, so this server can't store log entries or vote: check the device, \
             and keep the other servers running"
        ),
        DiskChange::Responds(waited) => {
            info!(server, term, waited_ms = waited.as_millis(), "the disk is responding again")
        }
        DiskChange::Slow(write) => warn!(
            server,
            term,
            write_ms = write.as_millis(),
            "the disk is slow, which delays every write that has to wait for it: check for throttling and \
             for other programs that use the device"
        ),
        DiskChange::Fast => info!(server, term, "the disk is no longer slow"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denials_beyond_the_rate_are_counted_in_the_next_line() {
        let mut log = NoticeLog::default();
        let start = LocalTime::ZERO;
        assert_eq!((0..25).filter_map(|_| log.admit_denial(start)).collect::<Vec<_>>(), [0; 10]);
        assert_eq!(log.admit_denial(start + PERIOD / 2), None);
        assert_eq!(log.admit_denial(start + PERIOD), Some(16));
        assert_eq!(log.admit_denial(start + PERIOD), Some(0));
    }
}
