//! Commands for locks, semaphores, elections, groups, barriers and latches.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::values::duration;
use super::{At, ResourceQuery, StatusQuery};

/// A command that runs while this process holds a lock, a permit, a leadership or a membership.
#[derive(Debug, Args)]
pub(crate) struct Job {
    /// Session timeout: if the cluster does not hear from this process for this long, another client can take
    /// its place
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = duration)]
    pub(crate) session_timeout: Duration,
    /// Time for the command to end after SIGTERM [default: 1s, at most a fifth of the session timeout]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) grace: Option<Duration>,
    /// End when the command itself ends; do not wait for the processes that it started
    #[arg(long)]
    pub(crate) command_only: bool,
    /// The command and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

/// How long to wait for a grant.
#[derive(Debug, Args)]
pub(crate) struct WaitLimit {
    /// Wait at most this long
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) wait: Option<Duration>,
    /// Do not wait
    #[arg(long, conflicts_with = "wait")]
    pub(crate) no_wait: bool,
}

impl WaitLimit {
    /// Returns the maximum wait, if there is a limit.
    pub(crate) fn limit(&self) -> Option<Duration> {
        if self.no_wait { Some(Duration::ZERO) } else { self.wait }
    }
}

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  atomix lock run /jobs/nightly --cluster 127.0.0.1:8701 -- ./nightly.sh
  atomix lock status /jobs/nightly --long --cluster 127.0.0.1:8701

`atomix revoke` takes the lock away from its holder.")]
pub(crate) enum Lock {
    /// Runs a command while the lock is held
    #[command(after_help = "\
Examples:
  atomix lock run /jobs/nightly --cluster 127.0.0.1:8701 -- ./nightly.sh
  atomix lock run /jobs/nightly --no-wait --cluster 127.0.0.1:8701 -- sh -c 'echo \"my token is $ATOMIX_LOCK_TOKEN\"'
  atomix lock run /config --shared --cluster 127.0.0.1:8701 -- ./read-config.sh

The lock is created if there is none. Without --wait or --no-wait, the command waits without limit. It exits with 1 if it does not get the lock in
time. The command gets ATOMIX_LOCK_TOKEN, the fencing token, and ATOMIX_LOCK_PATH. `lock run` exits with the code of the command, or with 128 and
the signal that ended it. It exits with 2 if the command can't be started.

The lock stays held until the command and all processes that it started have ended. Those that outlive the command are named on standard error.
For a command that starts a service, use --command-only.

When the lock is lost, the command and all processes that it started get SIGTERM, and SIGKILL before another client can have the lock. `lock run`
then exits with 5. This happens when the lock is revoked or deleted, or when the cluster was out of reach for too long. If `lock run` is killed, so are all
of these processes.

SIGINT, SIGTERM, SIGHUP and SIGQUIT go to the process group of the command. `lock run` releases the lock when the command has ended, and exits with
130. A second signal ends all remaining processes. SIGUSR1 and SIGUSR2 go to the command too, but `lock run` continues.

The command gets the terminal when it first reads from it. Ctrl-C then goes to the command alone. Ctrl-Z stops the command and `lock run`. A
stopped `lock run` loses the lock after --session-timeout, and the command ends before that.

If the whole machine stands still, `lock run` can't end the command in time. The receiver of its writes should refuse a fencing token that is
smaller than an earlier one.")]
    Run {
        #[command(flatten)]
        at: At,
        /// Share the lock with other commands that use --shared; there is no fencing token then
        #[arg(long)]
        shared: bool,
        #[command(flatten)]
        wait: WaitLimit,
        #[command(flatten)]
        job: Job,
    },
    /// Prints the holders of the lock and the waiting clients, each with its duration
    #[command(after_help = "\
Examples:
  atomix lock status /jobs/nightly --long --cluster 127.0.0.1:8701
  atomix lock status /jobs/nightly --json --cluster 127.0.0.1:8701

A lock that no program uses is free. This command does not create it.")]
    Status(StatusQuery),
}

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  atomix semaphore run /downloads --permits 3 --cluster 127.0.0.1:8701 -- ./download.sh
  atomix semaphore set /downloads --permits 5 --cluster 127.0.0.1:8701
  atomix semaphore status /downloads --long --cluster 127.0.0.1:8701

`atomix revoke` takes permits away from their holder.")]
pub(crate) enum Semaphore {
    /// Runs a command while a permit is held
    #[command(after_help = "\
Examples:
  atomix semaphore run /downloads --permits 3 --cluster 127.0.0.1:8701 -- ./download.sh
  atomix semaphore run /downloads --permits 3 --take 2 --wait 1m --cluster 127.0.0.1:8701 -- ./large-download.sh

On all machines together, at most as many commands run as there are permits. All calls must name the same number, unless
`atomix semaphore set` has set it. The command gets ATOMIX_SEMAPHORE_PATH. All else is as with `atomix lock run`.")]
    Run {
        #[command(flatten)]
        at: At,
        /// Number of permits that the semaphore has
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
        permits: u32,
        /// Number of permits that this command needs
        #[arg(long, value_name = "NUMBER", default_value = "1", value_parser = clap::value_parser!(u32).range(1..))]
        take: u32,
        #[command(flatten)]
        wait: WaitLimit,
        #[command(flatten)]
        job: Job,
    },
    /// Changes the number of permits, also while they are in use, and prints the former number
    #[command(after_help = "\
Examples:
  atomix semaphore set /downloads --permits 5 --cluster 127.0.0.1:8701

With more permits, waiting commands start at once. With fewer, running commands go on, and others wait until they fit. A command that
needs more than the new number fails, so 0 refuses all.

Creates the semaphore if there is none. The number stays until the next `set` or `atomix delete`, also while no program uses the
semaphore. Until then, the --permits of `atomix semaphore run` has no effect.")]
    Set {
        #[command(flatten)]
        at: At,
        /// New number of permits
        #[arg(long, value_name = "NUMBER")]
        permits: u32,
    },
    /// Prints the number of free permits, and the clients that hold the others or wait
    #[command(after_help = "\
Examples:
  atomix semaphore status /downloads --long --cluster 127.0.0.1:8701
  atomix semaphore status /downloads --json --cluster 127.0.0.1:8701

Prints `unused` (with --json: null) if no program has the semaphore open, and its number was never set.")]
    Status(StatusQuery),
}

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  atomix election run /services/scheduler --cluster 127.0.0.1:8701 -- ./scheduler
  atomix election status /services/scheduler --long --cluster 127.0.0.1:8701

`atomix revoke` deposes the leader.")]
pub(crate) enum Election {
    /// Keeps one instance of a command running among all machines where this runs
    #[command(after_help = "\
Examples, on each machine:
  atomix election run /services/scheduler --cluster 127.0.0.1:8701 -- ./scheduler
  atomix election run /services/scheduler --data 10.0.0.7:80 --cluster 127.0.0.1:8701 -- ./scheduler
  atomix election run /services/scheduler --cluster 127.0.0.1:8701 -- sh -c 'exec ./scheduler --epoch $ATOMIX_EPOCH'

Starts the command when this process is elected. The command gets ATOMIX_EPOCH and ATOMIX_ELECTION_PATH. A later leader has a greater epoch. If
the leadership is lost, the command and all processes that it started end before another process can be elected. Then this process stands for
election again. It also does so after the cluster was out of reach.

If the command ends by itself, the next candidate is elected, and `election run` exits with the code of the command. To start the command again
here, run `election run` under a service manager. All else is as with `atomix lock run`: use the epoch as the fencing token.")]
    Run {
        #[command(flatten)]
        at: At,
        /// Data that other clients get while this process leads, such as its address
        #[arg(long, value_name = "DATA", allow_hyphen_values = true)]
        data: Option<String>,
        /// The data is JSON
        #[arg(long, requires = "data")]
        json: bool,
        #[command(flatten)]
        job: Job,
    },
    /// Prints the leader with its data, and the waiting candidates, each with its duration
    #[command(after_help = "\
Examples:
  atomix election status /services/scheduler --long --cluster 127.0.0.1:8701
  atomix election status /services/scheduler --json --cluster 127.0.0.1:8701

This command does not create the election.")]
    Status(StatusQuery),
}

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  atomix group join /services/web --cluster 127.0.0.1:8701 -- ./server
  atomix group list /services/web --cluster 127.0.0.1:8701
  atomix group watch /services/web --cluster 127.0.0.1:8701
  atomix group remove /services/web web-7 --cluster 127.0.0.1:8701")]
pub(crate) enum Group {
    /// Makes this machine a member while a command runs
    #[command(after_help = "\
Examples:
  atomix group join /services/web --cluster 127.0.0.1:8701 -- ./server
  atomix group join /services/web --id web-1 --data 10.0.0.7:80 --cluster 127.0.0.1:8701 -- ./server
  atomix group join /services/web --data '{\"port\":80}' --json --cluster 127.0.0.1:8701 -- ./server

The command starts when all clients that watch the group know the member. A stopped client delays that by its session timeout, 5 s by default. The
command gets ATOMIX_MEMBER_ID and ATOMIX_GROUP_PATH. After an outage of the cluster, this process joins again. The command runs on meanwhile.

With --id, the member stays in the group as dead when the command ends, until a process joins with the same id. If another process joins with the
id while this command runs, this command is ended.")]
    Join {
        #[command(flatten)]
        at: At,
        /// Join with this id, and stay in the group as a dead member afterwards
        #[arg(long, allow_hyphen_values = true)]
        id: Option<String>,
        /// Data that other clients see
        #[arg(long, value_name = "TEXT", default_value = "", allow_hyphen_values = true)]
        data: String,
        /// Take the data as JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        job: Job,
    },
    /// Prints the members
    List(ResourceQuery),
    /// Prints each change of the members
    Watch(ResourceQuery),
    /// Removes a member, dead or alive
    Remove {
        #[command(flatten)]
        at: At,
        /// Id of the member
        id: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Barrier {
    /// Waits until all parties have arrived
    #[command(after_help = "\
Example, on each of three machines:
  atomix barrier wait /upgrade --parties 3 --wait 5m --cluster 127.0.0.1:8701 && ./next-step.sh

Prints the number of the round, which is the same for all parties, and marks the party that arrived last. Exits with 1 if the time is up, or
if another party leaves before all have arrived. Then all parties must arrive again.")]
    Wait {
        #[command(flatten)]
        look: ResourceQuery,
        /// Number of parties
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..=1_024))]
        parties: u32,
        /// Wait at most this long
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        wait: Option<Duration>,
    },
    /// Prints the parties that have arrived, each with its client and its wait
    #[command(after_help = "\
Example:
  atomix barrier status /upgrade --long --cluster 127.0.0.1:8701

Prints `unused` (with --json: null) if no program has the barrier open.")]
    Status(StatusQuery),
}

/// A latch with its initial count.
#[derive(Debug, Args)]
pub(crate) struct LatchAt {
    #[command(flatten)]
    pub(crate) at: At,
    /// Initial count of the latch
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) count: u64,
}

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  atomix latch wait /migrated --count 3 --cluster 127.0.0.1:8701 && ./start.sh
  atomix latch count-down /migrated --count 3 --cluster 127.0.0.1:8701

An open latch stays open until `atomix delete` removes it.")]
pub(crate) enum Latch {
    /// Counts down, and prints the remaining count
    CountDown {
        #[command(flatten)]
        latch: LatchAt,
        /// Number of steps
        #[arg(long, value_name = "NUMBER", default_value = "1", value_parser = clap::value_parser!(u64).range(1..))]
        by: u64,
    },
    /// Waits until the count is zero
    Wait {
        #[command(flatten)]
        latch: LatchAt,
        /// Wait at most this long, then exit with 1
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        wait: Option<Duration>,
    },
    /// Prints the remaining count
    Status(StatusQuery),
}
