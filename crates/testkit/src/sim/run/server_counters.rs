//! Adds the servers' own statistics to the coverage counters.

use crate::sim::devices::network::Node;
use crate::sim::nodes::server::Machine;
use crate::sim::run::coverage::Situation;
use crate::sim::run::profile::Profile;
use crate::sim::run::world::World;

macro_rules! count {
    ($coverage:ident, $now:ident - $was:ident: $($situation:ident $counter:ident;)*) => {
        $($coverage.count(Situation::$situation, $now.$counter - $was.$counter);)*
    };
}

impl World {
    /// Adds what a server has counted since the last call.
    pub(crate) fn take_stats(&mut self, server: Node) {
        let Some(process) = self.servers[server].process.as_mut() else { return };
        let coverage = &mut self.coverage;
        if let Some(now) = process.machine.raft().map(|raft| *raft.stats()) {
            let was = std::mem::replace(&mut process.raft_stats, now);
            count! { coverage, now - was:
                ReadWaitedForOwnTerm read_waited_for_own_term;
                ReadRoundRepeated read_round_repeated;
                PreVoteSticky prevote_refused_sticky;
                CheckQuorum check_quorum_step_down;
                InstallAborted install_aborted;
                TransferResumed transfer_resumed;
                InstallTakenOver install_taken_over;
                ServedFromTail served_from_tail;
                HandOverBegun hand_over_begun;
                HandOverFailed hand_over_failed;
                PriorityHandOver priority_hand_over;
                ReadByLease read_by_lease;
                PromiseKept promise_kept;
                HostileRefused hostile_refused;
                RemovedIgnored removed_ignored;
                RefusedEarly change_refused_early;
                RefusedBehind change_refused_behind;
                RefusedPending change_refused_pending;
                RefusedNoQuorum change_refused_no_quorum;
                FullHandOver full_hand_over;
                SlowHandOver stalled_hand_over;
                VoteWithheld vote_abstained;
                MatchWentBack match_went_back;
            }
            if self.profile == Profile::Core {
                count! { coverage, now - was:
                    WindowFull window_full;
                    DeposedWithRequests leader_deposed_with_requests;
                }
            }
        }
        if let Machine::Full(engine) = &process.machine {
            let now = *engine.stats();
            let was = std::mem::replace(&mut process.engine_stats, now);
            count! { coverage, now - was:
                RetryAfterFailover retries_after_failover;
                RetryAfterRestart retries_after_restart;
                RetryAfterSnapshot retries_after_snapshot;
                DeposedWithRequests deposed_in_flight;
                ClientRelayed relays;
                ReadAtFollower follower_reads;
                CopiesCompared comparisons;
                CommandQueued commands_queued;
                EventResent events_resent;
                RemovedRefused removed_refused;
                HandedOverAtShutdown handed_over_at_shutdown;
            }
            coverage.divergence.stopped += now.stopped_for_differences - was.stopped_for_differences;
        }
    }
}
