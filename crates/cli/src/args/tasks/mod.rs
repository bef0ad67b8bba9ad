//! Commands for task queues.

mod options;

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand, ValueEnum};

pub(crate) use self::options::*;
use super::values::duration;
use super::{At, ResourceQuery, ValueAt, WaitLimit};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  atomix tasks configure /mails --attempts 10 --backoff 1s..1h --cluster 127.0.0.1:8701
  atomix tasks submit /mails ada@example.org --cluster 127.0.0.1:8701
  atomix tasks work /mails --concurrency 8 --cluster 127.0.0.1:8701 -- ./send.sh
  atomix tasks list /mails --cluster 127.0.0.1:8701")]
pub(crate) enum Tasks {
    /// Adds a task, or one for each line of a file
    #[command(after_help = "\
Examples:
  atomix tasks submit /mails ada@example.org --attempts 3 --cluster 127.0.0.1:8701
  atomix tasks submit /mails ada@example.org --delay 1h --key reminder/ada --long --cluster 127.0.0.1:8701
  atomix tasks submit /orders 'order 17 paid' --group customer/7 --header traceparent=00-4bf92f-01 --cluster 127.0.0.1:8701
  atomix tasks submit /mails --lines addresses.txt --priority -1 --cluster 127.0.0.1:8701

The task is done at least once, or ends as dead. If a task with its key waits or is in progress, nothing is added, and the exit code is 0.

--lines skips blank lines, and spaces at the end of a line. It checks all lines before it adds the first task. If it fails later, it exits
with 4 and names the line at which to go on.

The given settings must be those of the queue, unless it has the default ones, or is empty and unused. After `atomix tasks configure` has changed
them, other settings only cause a warning.")]
    Submit(Submit),
    /// Runs a command for one task, and exits; for a lasting worker, prefer `work`
    #[command(after_help = "\
Example:
  atomix tasks run /mails --cluster 127.0.0.1:8701 -- sh -c 'echo \"a mail to $ATOMIX_TASK\"'

The command gets ATOMIX_TASK: text, or JSON if the task is not text. ATOMIX_TASK_ATTEMPT is the number of this attempt. It also gets
ATOMIX_TASK_ID and the fencing token ATOMIX_TASK_TOKEN, and ATOMIX_TASK_KEY, ATOMIX_TASK_GROUP, ATOMIX_TASK_TICK and
ATOMIX_TASK_HEADERS, which is a JSON object, if the task has them.

If the command exits with 0, the task is done. Otherwise a worker gets it again after the backoff of the queue. When the task is lost, the
command is ended, and `tasks run` exits with 5.

At SIGTERM, the command may finish, and its result counts. A second signal, or --stop-timeout, ends it and gives the task back without using
up an attempt. SIGINT, SIGHUP and SIGQUIT go to the command, and give the task back too. After any of these signals the exit code is 130.
A task with a single attempt is dead instead of given back.
All else is as with `atomix lock run`.")]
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
    /// Runs a command for each task, several at a time, until a signal arrives
    #[command(after_help = "\
Examples:
  atomix tasks work /mails --concurrency 8 --stop-timeout 1m --cluster 127.0.0.1:8701 -- ./send.sh
  atomix tasks work /mails --dead-on 65 --retry-on 75=10m --keep-stderr --cluster 127.0.0.1:8701 -- ./send.sh

Each command runs as with `atomix tasks run`, but without standard input. The worker reports each failed attempt on standard error. After an
outage of the cluster, it connects again. If the command can't be started, it gives the task back and exits with 2.

At SIGTERM, SIGINT, SIGHUP or SIGQUIT, the worker takes no new task, waits for its commands, and exits with 0. A second signal, or
--stop-timeout, ends them and gives their tasks back without using up an attempt. A task with a single attempt is dead instead.")]
    Work {
        #[command(flatten)]
        at: At,
        /// Run at most this many commands at a time
        #[arg(long, value_name = "NUMBER", default_value = "1", value_parser = clap::value_parser!(u16).range(1..=1_024))]
        concurrency: u16,
        #[command(flatten)]
        handler: Handler,
        #[command(flatten)]
        settings: TaskSettings,
    },
    /// Prints the numbers of tasks, the settings, and the schedules
    Status(ResourceQuery),
    /// Prints the tasks that are in progress (`in hand`), wait, or are dead
    #[command(after_help = "\
Examples:
  atomix tasks list /mails --cluster 127.0.0.1:8701
  atomix tasks list /mails --state dead --json --cluster 127.0.0.1:8701

A task is `unreadable` while it waits because no worker that got it could decode it. It is `late` while its worker goes on beyond the
patience. The table shortens long texts: see `atomix tasks show`. With --json, each line is an object with all that is known of a task.

The list is read in pages. So a task that changes its state meanwhile may be missing, or appear twice.")]
    List(TaskList),
    /// Prints a task, with its last five errors
    Show {
        #[command(flatten)]
        task: ChosenTask,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Removes a task that waits; exits with 1 if it is in progress, dead or gone
    Cancel(ChosenTask),
    /// Prints the dead tasks for scripts, one a line: id, attempts, reason of the last return, task; to see their
    /// errors, prefer `list --state dead`
    Dead {
        #[command(flatten)]
        look: ResourceQuery,
        /// Also print age, key and last error
        #[arg(long)]
        long: bool,
    },
    /// Returns a dead task to the queue, or all
    Revive(DeadTasks),
    /// Removes a dead task, or all
    Discard(DeadTasks),
    /// Hands out no further task until `resume`; attempts that are in progress go on, and clients can submit
    Pause(At),
    /// Ends a pause
    Resume(At),
    /// Changes settings, also while the queue is in use, and prints all settings
    #[command(after_help = "\
Examples:
  atomix tasks configure /mails --attempts 10 --backoff 1s..1h --cluster 127.0.0.1:8701
  atomix tasks configure /mails --time-limit none --cluster 127.0.0.1:8701

Settings that are not given stay. Creates the queue if there is none. An attempt that is in progress keeps its patience and its time limit,
and a task that waits keeps its time.")]
    #[command(mut_group("TaskSettings", |settings| settings.required(true)))]
    Configure {
        #[command(flatten)]
        look: ResourceQuery,
        #[command(flatten)]
        settings: TaskSettings,
    },
    /// Adds a task at each tick of an interval or a cron expression, until a signal arrives
    #[command(after_help = "\
Examples:
  atomix tasks schedule /jobs feeds poll --every 10m --key feeds --cluster 127.0.0.1:8701
  atomix tasks schedule /jobs nightly report --cron '30 2 * * *' --time-zone Europe/Berlin --cluster 127.0.0.1:8701

The servers make no ticks: this command must keep running. Run it on several machines with the same name, and each tick still gets exactly
one task. It goes on after an outage of the cluster. With --key, a tick adds no task while the last one waits or is in progress.")]
    Schedule(TaskSchedule),
    /// Prints the schedules that have run on a queue, with their last and next ticks
    Schedules(ResourceQuery),
    /// Forgets a schedule; a process that still runs it brings it back with its next tick
    ForgetSchedule {
        #[command(flatten)]
        at: At,
        /// Name of the schedule
        name: String,
    },
}

/// Tasks to add.
#[derive(Debug, Args)]
pub(crate) struct Submit {
    #[command(flatten)]
    pub(crate) value: ValueAt,
    /// Add a task for each line of this file; `-` is standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["value", "key"])]
    pub(crate) lines: Option<PathBuf>,
    /// With --lines: each line is also the key of its task
    #[arg(long, requires = "lines", conflicts_with_all = ["value", "key"])]
    pub(crate) unique: bool,
    /// Print a line for each task: its id, a tab, and `added`, or `exists` if a task has its key
    #[arg(long)]
    pub(crate) long: bool,
    /// Wait for the task, and print its outcome; exits with 1 if it was not done
    #[arg(long, conflicts_with_all = ["lines", "unique", "long", "delay", "priority", "key", "rerun", "group", "header"])]
    pub(crate) outcome: bool,
    #[command(flatten)]
    pub(crate) options: Submission,
    #[command(flatten)]
    pub(crate) settings: TaskSettings,
}

/// Tasks to print.
#[derive(Debug, Args)]
pub(crate) struct TaskList {
    #[command(flatten)]
    pub(crate) look: ResourceQuery,
    /// Only tasks in these states; `waiting` includes `unreadable`
    #[arg(long, value_name = "STATE,...", value_delimiter = ',')]
    pub(crate) state: Vec<ListedState>,
    /// At most this many tasks of each state, oldest first [default: 100; with --json, all]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) limit: Option<u64>,
    /// All tasks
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

/// A task, by its id or its key.
#[derive(Debug, Args)]
pub(crate) struct ChosenTask {
    #[command(flatten)]
    pub(crate) at: At,
    /// The id, as `atomix tasks list` prints it
    #[arg(required_unless_present = "key")]
    pub(crate) id: Option<u64>,
    /// The key of a task that waits or is in progress
    #[arg(long, conflicts_with = "id")]
    pub(crate) key: Option<String>,
}

/// A dead task, or all.
#[derive(Debug, Args)]
pub(crate) struct DeadTasks {
    #[command(flatten)]
    pub(crate) at: At,
    /// The id, as `atomix tasks dead` prints it
    #[arg(required_unless_present = "all")]
    pub(crate) id: Option<u64>,
    /// All dead tasks; prints their number
    #[arg(long, conflicts_with = "id")]
    pub(crate) all: bool,
}

/// A schedule to run.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("times").required(true).args(["every", "cron"]))]
pub(crate) struct TaskSchedule {
    #[command(flatten)]
    pub(crate) at: At,
    /// Name of the schedule within its queue
    pub(crate) name: String,
    /// The task; `-` reads it from standard input
    #[arg(allow_negative_numbers = true)]
    pub(crate) value: String,
    /// Take the task as JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Tick at each multiple of this time since 1970: 1h ticks at each full hour
    #[arg(long, value_name = "DURATION", value_parser = positive_duration)]
    pub(crate) every: Option<Duration>,
    /// Run when this matches: minute, hour, day, month and weekday, as in crontab (1 is Monday; 0 and 7 are
    /// Sunday). With six fields, the seconds come first
    #[arg(long, value_name = "EXPRESSION", requires = "time_zone")]
    pub(crate) cron: Option<String>,
    /// Time zone of --cron, such as Europe/Berlin or UTC
    #[arg(long, value_name = "ZONE", conflicts_with = "every")]
    pub(crate) time_zone: Option<String>,
    /// Which ticks get a task if they were missed, because no process ran the schedule or the cluster was
    /// away
    #[arg(long, value_name = "POLICY", default_value = "latest")]
    pub(crate) missed: MissedTicks,
    /// A tick counts as missed when it is this late [default: 1m]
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
