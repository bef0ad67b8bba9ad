//! Arguments of the commands for locks, semaphores, elections, groups, barriers and latches.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::values::duration;
use super::{At, ResourceQuery, StatusQuery};

/// Options for a command that runs while this process holds a lock, permit, leadership or group membership.
#[derive(Debug, Args)]
pub(crate) struct Job {
    /// How long the cluster waits without hearing from this process before it lets another client take over
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = duration)]
    pub(crate) session_timeout: Duration,
    /// Time allowed for stopping the command. It receives SIGTERM at the start of this period, and SIGKILL
    /// when a fifth of the period is left [default: 1s, or a fifth of the session timeout if that is shorter]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) grace: Option<Duration>,
    /// Finish as soon as the command exits, without waiting for the processes that it started
    #[arg(long)]
    pub(crate) command_only: bool,
    /// Command to run, and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

/// Options that limit how long to wait for a lock, permit or task.
#[derive(Debug, Args)]
pub(crate) struct WaitLimit {
    /// Give up after waiting this long [default: wait indefinitely]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) wait: Option<Duration>,
    /// Give up immediately instead of waiting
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
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix lock run /jobs/nightly --cluster 127.0.0.1:8701 -- ./nightly.sh
  atomix lock status /jobs/nightly --long --cluster 127.0.0.1:8701

To take the lock away from a holder that is stuck, use `atomix revoke`.")]
pub(crate) enum Lock {
    /// Acquires a lock, runs a command, and then releases the lock
    #[command(after_help = "\
Examples:
  atomix lock run /jobs/nightly --cluster 127.0.0.1:8701 -- ./nightly.sh
  atomix lock run /jobs/nightly --no-wait --cluster 127.0.0.1:8701 -- sh -c 'echo \"my token is $ATOMIX_LOCK_TOKEN\"'
  atomix lock run /config --shared --cluster 127.0.0.1:8701 -- ./read-config.sh

Creates the lock if it doesn't exist, and waits until it is free. Use --wait or --no-wait to limit
the wait. Your command receives the lock's path in ATOMIX_LOCK_PATH, and the fencing token in
ATOMIX_LOCK_TOKEN.

`lock run` exits with your command's exit code, or with 128 plus the signal number if a signal
killed the command. It exits with 1 if it doesn't get the lock in time, and with 2 if your command
can't be started.

The lock is held until your command and every process that it started have exited. Any processes
that outlive the command are listed on standard error. If your command starts a background service
that should keep running without the lock, use --command-only.

The lock is lost if someone revokes or deletes it, or if the cluster is unreachable for too long.
Your command and all of its processes then receive SIGTERM, followed by SIGKILL before another
client can acquire the lock, and `lock run` exits with 5. These processes are also killed if
`lock run` itself is killed.

SIGINT, SIGTERM, SIGHUP and SIGQUIT are forwarded to your command's process group. Once the command
has exited, `lock run` releases the lock and exits with 130. A second signal stops any remaining
processes. SIGUSR1 and SIGUSR2 are also forwarded, but they don't make `lock run` exit.

Your command takes over the terminal the first time it reads from it. From then on, Ctrl-C only
reaches your command. Ctrl-Z suspends both your command and `lock run`. A suspended `lock run` loses
the lock after --session-timeout, and your command is terminated before that happens.

If the whole machine pauses, `lock run` can't stop your command in time. To be safe in that case,
send the fencing token with every write, and have the receiving system reject any token that is
lower than one it has already seen.

A process can also outlive the lock if it runs as another user and `lock run` isn't root, or if
`lock run` and its supervisor process are killed together. If /proc isn't mounted, finding a process
that left its process group can take seconds, so you should raise --grace and --session-timeout. In
that case, don't move the atomix binary while the command is waiting either.")]
    Run {
        #[command(flatten)]
        at: At,
        /// Take a shared (read) lock, which other commands that use --shared can hold at the same time. A
        /// shared lock has no fencing token
        #[arg(long)]
        shared: bool,
        #[command(flatten)]
        wait: WaitLimit,
        #[command(flatten)]
        job: Job,
    },
    /// Shows who holds the lock and who is waiting for it
    #[command(after_help = "\
Examples:
  atomix lock status /jobs/nightly --long --cluster 127.0.0.1:8701
  atomix lock status /jobs/nightly --json --cluster 127.0.0.1:8701

A lock that doesn't exist is reported as free. This command doesn't create it.")]
    Status(StatusQuery),
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix semaphore run /downloads --permits 3 --cluster 127.0.0.1:8701 -- ./download.sh
  atomix semaphore set /downloads --permits 5 --cluster 127.0.0.1:8701
  atomix semaphore status /downloads --long --cluster 127.0.0.1:8701

To take permits away from a holder that is stuck, use `atomix revoke`.")]
pub(crate) enum Semaphore {
    /// Acquires a permit, runs a command, and then releases the permit
    #[command(after_help = "\
Examples:
  atomix semaphore run /downloads --permits 3 --cluster 127.0.0.1:8701 -- ./download.sh
  atomix semaphore run /downloads --permits 3 --take 2 --wait 1m --cluster 127.0.0.1:8701 -- ./large-download.sh

The semaphore's permits limit how many commands run at the same time across all machines. Every
caller must pass the same --permits, unless the number was set with `atomix semaphore set`.

Your command receives the semaphore's path in ATOMIX_SEMAPHORE_PATH. Waiting, signals and exit codes
work as described in `atomix lock run --help`.")]
    Run {
        #[command(flatten)]
        at: At,
        /// Total number of permits in the semaphore
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
        permits: u32,
        /// Number of permits to acquire for this command
        #[arg(long, value_name = "NUMBER", default_value = "1", value_parser = clap::value_parser!(u32).range(1..))]
        take: u32,
        #[command(flatten)]
        wait: WaitLimit,
        #[command(flatten)]
        job: Job,
    },
    /// Changes the total number of permits, even while they are in use, and prints the previous number
    #[command(after_help = "\
Examples:
  atomix semaphore set /downloads --permits 5 --cluster 127.0.0.1:8701

If you increase the number, waiting commands start immediately. If you decrease it, running commands
continue, and new ones wait until enough permits are free. A command that needs more permits than
the new total fails, so a total of 0 rejects all commands.

Creates the semaphore if it doesn't exist. The number remains in effect until you set it again or
delete the semaphore, even while no client is using it. It overrides the --permits option of
`atomix semaphore run`.")]
    Set {
        #[command(flatten)]
        at: At,
        /// New total number of permits
        #[arg(long, value_name = "NUMBER")]
        permits: u32,
    },
    /// Shows how many permits are free, who holds the others, and who is waiting
    #[command(after_help = "\
Examples:
  atomix semaphore status /downloads --long --cluster 127.0.0.1:8701
  atomix semaphore status /downloads --json --cluster 127.0.0.1:8701

Prints `unused` if no client has the semaphore open and its number of permits was never set with
`atomix semaphore set`. With --json, the object then only has the `participants` field.")]
    Status(StatusQuery),
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix election run /services/scheduler --cluster 127.0.0.1:8701 -- ./scheduler
  atomix election status /services/scheduler --long --cluster 127.0.0.1:8701

To make the elected leader step down, use `atomix revoke`.")]
pub(crate) enum Election {
    /// Joins an election, and runs a command while this process is the elected leader
    #[command(after_help = "\
Examples (run on each machine):
  atomix election run /services/scheduler --cluster 127.0.0.1:8701 -- ./scheduler
  atomix election run /services/scheduler --data 10.0.0.7:80 --cluster 127.0.0.1:8701 -- ./scheduler
  atomix election run /services/scheduler --cluster 127.0.0.1:8701 -- sh -c 'exec ./scheduler --epoch $ATOMIX_EPOCH'

Run this on several machines to keep one instance of your command running at a time. The command
starts when this process is elected. It receives the election's path in ATOMIX_ELECTION_PATH, and
the epoch in ATOMIX_EPOCH. Each new leader has a higher epoch, so you can use the epoch as a fencing
token.

If this process loses the leadership, your command and every process that it started are stopped
before another candidate can be elected. This process then becomes a candidate again, as it also
does after a cluster outage.

If your command exits on its own, the next candidate is elected, and `election run` exits with the
command's exit code. To have this machine rejoin the election, run `election run` under a service
manager that restarts it. Signals work as described in `atomix lock run --help`.")]
    Run {
        #[command(flatten)]
        at: At,
        /// Data that other clients can read while this process is the leader, such as its address
        #[arg(long, value_name = "DATA", allow_hyphen_values = true)]
        data: Option<String>,
        /// Parse --data as JSON
        #[arg(long, requires = "data")]
        json: bool,
        #[command(flatten)]
        job: Job,
    },
    /// Shows the elected leader, its data, and the candidates that are waiting
    #[command(after_help = "\
Examples:
  atomix election status /services/scheduler --long --cluster 127.0.0.1:8701
  atomix election status /services/scheduler --json --cluster 127.0.0.1:8701

An election that doesn't exist is reported as having no leader. This command doesn't create it.")]
    Status(StatusQuery),
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix group join /services/web --cluster 127.0.0.1:8701 -- ./server
  atomix group list /services/web --cluster 127.0.0.1:8701
  atomix group watch /services/web --cluster 127.0.0.1:8701
  atomix group remove /services/web web-7 --cluster 127.0.0.1:8701")]
pub(crate) enum Group {
    /// Joins a group, runs a command, and leaves the group when the command exits
    #[command(after_help = "\
Examples:
  atomix group join /services/web --cluster 127.0.0.1:8701 -- ./server
  atomix group join /services/web --id web-1 --data 10.0.0.7:80 --cluster 127.0.0.1:8701 -- ./server
  atomix group join /services/web --data '{\"port\":80}' --json --cluster 127.0.0.1:8701 -- ./server

Your command starts once every client that watches the group has been told about the new member. An
unresponsive watcher can delay this by up to its session timeout, which is 5 seconds by default. The
command receives the member's ID in ATOMIX_MEMBER_ID, and the group's path in ATOMIX_GROUP_PATH.

Your command keeps running during a cluster outage, and this process rejoins the group afterward.

With --id, the member isn't removed when your command exits. It is marked as dead until a process
joins with the same ID. If another process joins with that ID while your command is still running,
your command is stopped.")]
    Join {
        #[command(flatten)]
        at: At,
        /// Join with this ID, and remain in the group as a dead member after the command exits
        #[arg(long, allow_hyphen_values = true)]
        id: Option<String>,
        /// Data that other clients can read about this member, such as its address
        #[arg(long, value_name = "TEXT", default_value = "", allow_hyphen_values = true)]
        data: String,
        /// Parse --data as JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        job: Job,
    },
    /// Lists the group's members
    #[command(after_help = "\
Example:
  atomix group list /services/web --cluster 127.0.0.1:8701

Columns:
  member  The member's ID.
  status  `alive`, or `dead` if the member joined with an ID of its choice and its session has
          ended.
  data    The data that the member provided, for example with --data.")]
    List(ResourceQuery),
    /// Prints membership changes as they happen, one per line
    #[command(after_help = "\
Example:
  atomix group watch /services/web --cluster 127.0.0.1:8701

Each line has four fields, separated by tabs: the type of change (`joined`, `left` or `changed`),
the member's ID, its status (`alive`, `dead` or `gone`) and its data.")]
    Watch(ResourceQuery),
    /// Removes a member from the group, whether it is alive or dead
    Remove {
        #[command(flatten)]
        at: At,
        /// ID of the member, as shown by `atomix group list`
        id: String,
    },
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum Barrier {
    /// Waits until a given number of clients, called parties, have arrived at a barrier
    #[command(after_help = "\
Example (run on each of three machines):
  atomix barrier wait /upgrade --parties 3 --wait 5m --cluster 127.0.0.1:8701 && ./next-step.sh

Once all parties have arrived, each one prints the same round number. The party that arrived last
also prints `last to arrive`.

Exits with 1 if the --wait time runs out, or if another party leaves before everyone has arrived. In
both cases, all parties must wait at the barrier again.")]
    Wait {
        #[command(flatten)]
        look: ResourceQuery,
        /// Number of parties to wait for, including this one
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..=1_024))]
        parties: u32,
        /// Give up after waiting this long [default: wait indefinitely]
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        wait: Option<Duration>,
    },
    /// Shows how many parties are waiting at a barrier, and who they are
    #[command(after_help = "\
Example:
  atomix barrier status /upgrade --long --cluster 127.0.0.1:8701

Prints `unused` if no client has the barrier open. With --json, the object then only has the
`participants` field.")]
    Status(StatusQuery),
}

/// Arguments that identify a latch and give its initial count.
#[derive(Debug, Args)]
pub(crate) struct LatchAt {
    #[command(flatten)]
    pub(crate) at: At,
    /// Count that the latch starts at
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) count: u64,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix latch wait /migrated --count 3 --cluster 127.0.0.1:8701 && ./start.sh
  atomix latch count-down /migrated --count 3 --cluster 127.0.0.1:8701

A latch opens when its count reaches zero. It then remains open until you remove it with
`atomix delete`.")]
pub(crate) enum Latch {
    /// Decreases the count and prints what remains
    CountDown {
        #[command(flatten)]
        latch: LatchAt,
        /// Amount to decrease the count by
        #[arg(long, value_name = "NUMBER", default_value = "1", value_parser = clap::value_parser!(u64).range(1..))]
        by: u64,
    },
    /// Waits until the count reaches zero
    Wait {
        #[command(flatten)]
        latch: LatchAt,
        /// Give up and exit with 1 after waiting this long [default: wait indefinitely]
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        wait: Option<Duration>,
    },
    /// Shows the remaining count and how many clients are waiting
    Status(StatusQuery),
}
