//! Arguments of `atomix tasks`.

mod options;
mod steps;

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand, ValueEnum};

pub(crate) use self::options::*;
pub(crate) use self::steps::{InHandler, NamedStep};
use super::values::duration;
use super::{At, ResourceQuery, ValueAt, WaitLimit};

#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix tasks configure /mails --attempts 10 --backoff 1s..1h --cluster 127.0.0.1:8701
  atomix tasks submit /mails ada@example.org --cluster 127.0.0.1:8701
  atomix tasks work /mails --concurrency 8 --cluster 127.0.0.1:8701 -- ./send.sh
  atomix tasks list /mails --cluster 127.0.0.1:8701")]
pub(crate) enum Tasks {
    /// Submits a task, or one task for each line of a file
    #[command(after_help = "\
Examples:
  atomix tasks submit /mails ada@example.org --attempts 3 --cluster 127.0.0.1:8701
  atomix tasks submit /mails ada@example.org --delay 1h --key reminder/ada --long --cluster 127.0.0.1:8701
  atomix tasks submit /orders 'order 17 paid' --group customer/7 --header traceparent=00-4bf92f-01 --cluster 127.0.0.1:8701
  atomix tasks submit /mails --lines addresses.txt --priority -1 --cluster 127.0.0.1:8701

A task is retried until it succeeds or is marked as dead, so it may run more than once. If you use
--key and a task with that key is already waiting or in progress, nothing is added and the command
still exits with 0.

With --lines, blank lines and trailing spaces are ignored, and all lines are validated before the
first task is submitted. If the command fails after that, it exits with 4 and tells you which line
to continue from.

The file can be up to 256 MiB, and must be UTF-8, or UTF-16 with a byte order mark.

Any queue settings that you pass, such as --attempts, must match the queue's existing settings. They
only replace the existing ones if the queue has the default settings, or is empty and unused. If the
queue was set up with `atomix tasks configure`, different settings are ignored with a warning.")]
    Submit(Submit),
    /// Takes one task, runs a command for it, and exits (use `work` for a long-running worker)
    #[command(after_help = "\
Example:
  atomix tasks run /mails --cluster 127.0.0.1:8701 -- sh -c 'echo \"a mail to $ATOMIX_TASK\"'

Environment variables for your command (the last four are only set if they apply to the task):
  ATOMIX_TASK          The task itself. A task that isn't a string is passed as JSON.
  ATOMIX_TASK_ID       The task's ID.
  ATOMIX_TASK_ATTEMPT  The number of this attempt.
  ATOMIX_TASK_TOKEN    The fencing token of this attempt.
  ATOMIX_TASK_KEY      The task's deduplication key.
  ATOMIX_TASK_GROUP    The task's group.
  ATOMIX_TASK_HEADERS  The task's headers, as a JSON object.
  ATOMIX_TASK_TICK     The time for which a schedule submitted the task.

An attempt fails without running your command if the task contains a zero byte or is larger than
131,000 bytes, because it doesn't fit in an environment variable.

If your command exits with 0, the task is complete. Otherwise, the attempt has failed, and the queue
retries the task after its backoff. If this process loses the task, for example because its session
expires, your command is stopped and `tasks run` exits with 5. Your command can call `atomix tasks
step`, `sleep`, `progress` and `return`.

After SIGTERM, your command is allowed to finish, and its result counts. If a second signal arrives
or --stop-timeout passes, the command is stopped, and the task returns to the queue without using up
an attempt. SIGINT, SIGHUP and SIGQUIT are forwarded to your command, and also return the task to
the queue. If the queue allows only one attempt, the task is marked as dead instead of being
returned. After any of these signals, `tasks run` exits with 130.

Child processes and other exit codes are handled as described in `atomix lock run --help`.")]
    Run {
        #[command(flatten)]
        at: At,
        #[command(flatten)]
        wait: WaitLimit,
        #[command(flatten)]
        handler: Handler,
        #[command(flatten)]
        settings: TaskSettings,
    },
    /// Starts a worker that runs a command for each task until you stop it
    #[command(after_help = "\
Examples:
  atomix tasks work /mails --concurrency 8 --stop-timeout 1m --cluster 127.0.0.1:8701 -- ./send.sh
  atomix tasks work /mails --dead-on 65 --retry-on 75=10m --keep-stderr --cluster 127.0.0.1:8701 -- ./send.sh

Your command runs as described in `atomix tasks run --help`, except that it has no standard input.
The worker reports each failed attempt on standard error, and reconnects automatically after a
cluster outage. If your command can't be started, the worker returns the task to the queue and exits
with 2.

On SIGTERM, SIGINT, SIGHUP or SIGQUIT, the worker stops taking new tasks, waits for the running
commands to finish, and exits with 0. If a second signal arrives or --stop-timeout passes, the
commands are stopped, and their tasks return to the queue without using up an attempt. If the queue
allows only one attempt, those tasks are marked as dead instead.

Under systemd, set KillMode=mixed so that only the worker receives SIGTERM. Set TimeoutStopSec to at
least --stop-timeout plus --grace plus two seconds.")]
    Work {
        #[command(flatten)]
        at: At,
        /// Maximum number of commands to run at the same time
        #[arg(long, value_name = "NUMBER", default_value = "1", value_parser = clap::value_parser!(u16).range(1..=1_024))]
        concurrency: u16,
        /// Shell command that undoes the work of each task that dies, or that is canceled after it began a
        /// step. It can read the steps with `atomix tasks history`, and is retried until it exits with 0
        #[arg(long, value_name = "COMMAND", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        undo: Option<String>,
        #[command(flatten)]
        handler: Handler,
        #[command(flatten)]
        settings: TaskSettings,
    },
    #[command(flatten)]
    InHandler(InHandler),
    /// Waits for a task and prints its result, or exits with 1 if the task failed or its result wasn't kept
    Result(TaskQuery),
    /// Prints a task's state, attempts, progress and last error each time that they change, until it finishes
    Follow(TaskQuery),
    /// Shows the steps that a task has begun, with their outputs
    History(TaskQuery),
    /// Shows a queue's task counts, settings, workers and schedules
    #[command(after_help = "\
Example:
  atomix tasks status /mails --cluster 127.0.0.1:8701

Task counts in the first line:
  due         Tasks that are ready to run, including those waiting for an earlier task in their
              group.
  delayed     Tasks that are waiting for their delay or backoff to pass.
  unreadable  Tasks that are waiting because a worker couldn't decode them.
  in hand     Tasks that are in progress, including aborted ones whose workers haven't stopped yet.
  dead        Tasks that used up their attempts or failed permanently.

The counts are followed by the queue's settings, its workers and its schedules. For the columns of
those tables, see `atomix holders --help` and `atomix tasks schedules --help`.")]
    Status(ResourceQuery),
    /// Lists the tasks that are in progress, waiting or dead
    #[command(after_help = "\
Examples:
  atomix tasks list /mails --cluster 127.0.0.1:8701
  atomix tasks list /mails --state dead --json --cluster 127.0.0.1:8701

Columns:
  id          The task's ID.
  state       `waiting`, `in hand` (in progress) or `dead`. A waiting task is `unreadable` if the
              workers that received it couldn't decode it. A task is `late` if a worker is still
              running it after the queue's --patience ran out. An `aborted` task counts as in hand
              until its worker has stopped.
  age         The time since the task was submitted.
  attempts    The number of attempts so far.
  due         When a waiting task is ready to run.
  priority    Tasks with a higher priority run first.
  key         The task's deduplication key.
  task        The task itself.
  last error  Why the most recent failed attempt failed.

Long values are shortened in the table. To see them in full, use `atomix tasks show` or --json,
which prints one JSON object per task.

The list is read one page at a time, so a task that changes state while the command runs may be
missing or appear twice.")]
    List(TaskList),
    /// Shows the details of a task, including its last five errors
    Show {
        #[command(flatten)]
        task: ChosenTask,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Removes a waiting task, or exits with 1 if the task is in progress, is dead or doesn't exist
    Cancel(ChosenTask),
    /// Removes all waiting tasks of a group, and prints how many there were
    CancelGroup {
        #[command(flatten)]
        at: At,
        /// Name of the group
        #[arg(value_parser = atomix_http::transactions::task_key)]
        group: String,
    },
    /// Cancels a task even if it is in progress, or exits with 1 if the task is dead or doesn't exist
    #[command(after_help = "\
Example:
  atomix tasks abort /videos --key video/17 --cluster 127.0.0.1:8701

The task's worker stops it, as it does at a time limit, and the task isn't retried. This command
doesn't wait for that. The task is listed as in progress, and holds up later tasks with the same
group or key, until the worker confirms, the attempt times out or the worker's session ends. If the
worker hangs, abort the task a second time, which lets those tasks start immediately.")]
    Abort(ChosenTask),
    /// Ends a waiting task's delay or backoff, or exits with 1 if the task isn't waiting
    #[command(after_help = "\
Example:
  atomix tasks run-now /mails --key reminder/ada --cluster 127.0.0.1:8701

The task keeps its ID, its attempt count and its place in its group. It still waits for earlier
tasks in that group, for the end of a pause and for the rate limit.")]
    RunNow(ChosenTask),
    /// Prints the dead tasks in a format for scripts, one per line
    #[command(after_help = "\
Example:
  atomix tasks dead /mails --cluster 127.0.0.1:8701

Each line has four fields, separated by tabs: the task's ID, the number of attempts, how the last
attempt ended (such as `failed` or `session ended`) and the task itself. For a table that is easier
to read and includes the errors, use `atomix tasks list --state dead`.")]
    Dead {
        #[command(flatten)]
        look: ResourceQuery,
        /// Add three more fields: the task's age, key and last error
        #[arg(long)]
        long: bool,
    },
    /// Returns one or all dead tasks to the queue, so that they run again
    Revive(DeadTasks),
    /// Permanently removes one or all dead tasks
    Discard(DeadTasks),
    /// Gives up undoing a task, for example after you have undone its work by hand
    SkipUndo {
        #[command(flatten)]
        at: At,
        /// ID of the task, as shown by `atomix tasks dead`
        id: u64,
    },
    /// Tells a queue that its workers no longer have an undo handler. Stop the ones that do first
    RemoveUndoHandler(At),
    /// Stops delivering tasks to workers. Running tasks continue, and clients can still submit new ones
    Pause {
        #[command(flatten)]
        at: At,
        /// Resume automatically after this long. This never shortens a pause that is already in effect
        /// [default: until `atomix tasks resume`]
        #[arg(long = "for", value_name = "DURATION", value_parser = positive_duration)]
        duration: Option<Duration>,
    },
    /// Starts delivering tasks again after `atomix tasks pause`
    Resume(At),
    /// Changes a queue's settings, even while it is in use, and prints the resulting settings
    #[command(after_help = "\
Examples:
  atomix tasks configure /mails --attempts 10 --backoff 1s..1h --cluster 127.0.0.1:8701
  atomix tasks configure /mails --time-limit none --cluster 127.0.0.1:8701

Creates the queue if it doesn't exist. Settings that you don't specify keep their current values.

Attempts that are already in progress keep their original --patience and --time-limit, and tasks
that are already waiting keep their due times.

The command reads all settings and then writes them back, so two concurrent runs can undo each
other's changes.")]
    Configure(Configure),
    /// Submits a task at a fixed interval or on a cron schedule, until you stop it
    #[command(after_help = "\
Examples:
  atomix tasks schedule /jobs feeds poll --every 10m --key feeds --cluster 127.0.0.1:8701
  atomix tasks schedule /jobs nightly report --cron '30 2 * * *' --time-zone Europe/Berlin --cluster 127.0.0.1:8701

The servers don't run schedules, so tasks are only submitted while this command is running. For
redundancy, run it on several machines with the same schedule name. Exactly one task is still
submitted for each scheduled time. The command continues automatically after a cluster outage.

With --key, a scheduled time is skipped if the previous task is still waiting or in progress.")]
    Schedule(TaskSchedule),
    /// Lists the schedules that have run on a queue, with their last and next scheduled times
    #[command(after_help = "\
Example:
  atomix tasks schedules /jobs --cluster 127.0.0.1:8701

Columns:
  schedule   The schedule's name.
  times      Its interval, or its cron expression and time zone.
  last tick  The scheduled time of the last task that the schedule submitted, in UTC.
  next tick  The next scheduled time, in UTC. A task is only submitted then if a process is running
             the schedule.")]
    Schedules(ResourceQuery),
    /// Removes a queue's record of a schedule. Stop the processes that run it first, or they will recreate it
    ForgetSchedule {
        #[command(flatten)]
        at: At,
        /// Name of the schedule, as shown by `atomix tasks schedules`
        name: String,
    },
}

/// Arguments of `atomix tasks submit`.
#[derive(Debug, Args)]
pub(crate) struct Submit {
    #[command(flatten)]
    pub(crate) value: ValueAt,
    /// Submit one task for each line of this file. Use `-` for standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["value", "key"])]
    pub(crate) lines: Option<PathBuf>,
    /// With --lines, use each line as its task's deduplication key
    #[arg(long, requires = "lines", conflicts_with_all = ["value", "key"])]
    pub(crate) unique: bool,
    /// Print each task's ID, followed by a tab and `added`, or `exists` if the queue already had a task with
    /// that key
    #[arg(long)]
    pub(crate) long: bool,
    /// Wait for the task, or for the existing one with the same key, to finish and print its outcome. Exits
    /// with 1 if the task didn't succeed
    #[arg(long, conflicts_with_all = ["lines", "unique", "long"])]
    pub(crate) outcome: bool,
    /// Keep the task's result for `atomix tasks result`, for this long after the task finishes
    #[arg(long, value_name = "DURATION", value_parser = positive_duration)]
    pub(crate) keep_result: Option<Duration>,
    #[command(flatten)]
    pub(crate) options: Submission,
    #[command(flatten)]
    pub(crate) settings: TaskSettings,
}

/// Arguments of `atomix tasks list`.
#[derive(Debug, Args)]
pub(crate) struct TaskList {
    #[command(flatten)]
    pub(crate) look: ResourceQuery,
    /// List only the tasks in these states. `in-hand` means in progress, and `waiting` includes `unreadable`
    #[arg(long, value_name = "STATE,...", value_delimiter = ',')]
    pub(crate) state: Vec<ListedState>,
    /// List at most this many tasks in each state, oldest first [default: 100, or all with --json]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) limit: Option<u64>,
    /// List all tasks, without a limit
    #[arg(long, conflicts_with = "limit")]
    pub(crate) all: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ListedState {
    #[value(alias = "in_hand", alias = "in hand")]
    InHand,
    Waiting,
    Unreadable,
    Dead,
}

/// Arguments that select a task by its ID or its deduplication key.
#[derive(Debug, Args)]
pub(crate) struct ChosenTask {
    #[command(flatten)]
    pub(crate) at: At,
    /// ID of the task, as shown by `atomix tasks list`
    #[arg(required_unless_present = "key")]
    pub(crate) id: Option<u64>,
    /// Select the task by its deduplication key instead. This only finds tasks that are waiting or in
    /// progress
    #[arg(long, conflicts_with = "id")]
    pub(crate) key: Option<String>,
}

/// Arguments of a command that prints something about one task.
#[derive(Debug, Args)]
pub(crate) struct TaskQuery {
    #[command(flatten)]
    pub(crate) look: ResourceQuery,
    /// ID of the task, as printed by `atomix tasks submit --long`
    pub(crate) id: u64,
}

/// Arguments that select either one dead task or all of them.
#[derive(Debug, Args)]
pub(crate) struct DeadTasks {
    #[command(flatten)]
    pub(crate) at: At,
    /// ID of the task, as shown by `atomix tasks dead`
    #[arg(required_unless_present = "all")]
    pub(crate) id: Option<u64>,
    /// Select all dead tasks, and print how many were affected
    #[arg(long, conflicts_with = "id")]
    pub(crate) all: bool,
}

/// Arguments of `atomix tasks schedule`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("times").required(true).args(["every", "cron"]))]
pub(crate) struct TaskSchedule {
    #[command(flatten)]
    pub(crate) at: At,
    /// Name that identifies the schedule within its queue
    pub(crate) name: String,
    /// Task to submit each time, or `-` to read it from standard input
    #[arg(allow_negative_numbers = true)]
    pub(crate) value: String,
    /// Parse the task as JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Submit a task at this interval. Intervals are counted from the Unix epoch, so 1h means every hour on
    /// the hour
    #[arg(long, value_name = "DURATION", value_parser = positive_duration)]
    pub(crate) every: Option<Duration>,
    /// Submit a task whenever this cron expression matches. The fields are minute, hour, day, month and
    /// weekday, as in crontab (1 is Monday, and both 0 and 7 are Sunday). With six fields, the seconds come
    /// first
    #[arg(long, value_name = "EXPRESSION", requires = "time_zone")]
    pub(crate) cron: Option<String>,
    /// Time zone for --cron, such as Europe/Berlin or UTC
    #[arg(long, value_name = "ZONE", conflicts_with = "every")]
    pub(crate) time_zone: Option<String>,
    /// What to do about scheduled times that were missed because the schedule wasn't running or the cluster
    /// was unavailable: submit a task for the `latest` one, submit a task for `all` of them, or `skip` them
    #[arg(long, value_name = "POLICY", default_value = "latest")]
    pub(crate) missed: MissedTicks,
    /// How long after a scheduled time it counts as missed [default: until the next one is due, but at most
    /// 1m]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) tolerance: Option<Duration>,
    #[command(flatten)]
    pub(crate) options: Submission,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum MissedTicks {
    Latest,
    All,
    Skip,
}

/// Arguments of `atomix tasks configure`.
#[derive(Debug, clap::Args)]
#[command(mut_group("TaskSettings", |settings| settings.required(true)))]
pub(crate) struct Configure {
    #[command(flatten)]
    pub(crate) look: ResourceQuery,
    #[command(flatten)]
    pub(crate) settings: TaskSettings,
}
