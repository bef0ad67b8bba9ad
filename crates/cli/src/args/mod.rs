//! The command line. The comments of commands and options are their `--help` texts.

mod access;
mod backup;
mod coordination;
mod data;
mod doctor;
mod etcd;
mod global;
mod help;
mod list;
mod log;
mod member;
mod output;
#[cfg(test)]
mod reference;
mod revocation;
mod serve;
mod session;
mod shards;
mod tasks;
mod transfer;
mod txn;
mod upgrade;
pub(crate) mod values;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, CommandFactory, Parser};

pub(crate) use self::backup::Backup;
pub(crate) use self::global::behind_command;
pub(crate) use self::output::{Output, as_released};
use self::values::{addresses, duration};
pub(crate) use self::{
    access::*, coordination::*, data::*, doctor::*, etcd::*, list::*, log::*, member::*, revocation::*,
    serve::*, session::*, shards::*, tasks::*, transfer::*, txn::*, upgrade::*,
};

const EXAMPLES: &str = "\
Examples:
  atomix demo
  atomix dev
  atomix serve --listen 127.0.0.1:8701 --seeds 127.0.0.1:8701,127.0.0.1:8702,127.0.0.1:8703 --cluster-name shop --data-dir data/1
  export ATOMIX_CLUSTER=127.0.0.1:8701,127.0.0.1:8702,127.0.0.1:8703
  atomix map put /users ada \"Ada Lovelace\"
  atomix map watch /users
  atomix lock run /jobs/nightly -- ./nightly.sh
  atomix election run /services/scheduler -- ./scheduler
  atomix group join /services/web -- ./server
  atomix tasks run /mails -- ./send.sh
  atomix status
  atomix doctor
  atomix member list

Exit codes:
  0 done · 1 refused · 2 usage · 3 unreachable · 4 outcome unknown · 5 lock or membership lost
  6 data directory foreign, unwritable, in use or corrupt, or its disk failed · 7 duplicate identity
  8 and 9 `doctor` has a warning, or a critical finding · 10 a condition of `txn` does not hold · 130 interrupted
  Commands that run a program exit with the code of the program, or with 128 and the signal that ended it.";

/// Returns the parser of the command line.
pub(crate) fn command_line() -> clap::Command {
    help::with_groups(global::with_options(output::with_option(Command::command(), "")))
}

/// Coordination that survives the loss of any minority of its servers.
#[derive(Debug, Parser)]
#[command(name = "atomix", version, after_help = EXAMPLES)]
pub(crate) enum Command {
    /// Shows on this machine what a cluster survives: killed servers, and stopped holders of a lock
    #[command(after_help = "\
Example:
  atomix demo

Starts three servers on loopback with data in a temporary directory, and removes everything at the end.
Exits with 0 only if every check held.")]
    Demo,
    /// Runs one server
    Serve(Serve),
    /// Runs a whole cluster in one process, for trying things out and for tests
    Dev(Dev),
    /// Checks the settings of a server
    #[command(subcommand)]
    Config(Config),
    /// Copies an etcd into the key space that etcd's clients use
    #[command(subcommand)]
    Etcd(Etcd),
    /// Reads, writes or watches a map
    #[command(subcommand)]
    Map(Map),
    /// Reads, changes or watches a set
    #[command(subcommand)]
    Set(Set),
    /// Reads or changes a multimap, whose keys have several values
    #[command(subcommand)]
    Multimap(MultiMap),
    /// Reads, sets or watches a single value
    #[command(subcommand)]
    Value(Value),
    /// Reads, changes or watches a number
    #[command(subcommand)]
    Long(Long),
    /// Prints unique numbers
    #[command(subcommand)]
    Ids(Ids),
    /// Checks, reads and changes several resources at once, or changes nothing
    Txn(Txn),
    /// Adds, removes or watches items of a queue; for work that must survive a crash, prefer `tasks`
    #[command(subcommand)]
    Queue(Queue),
    /// Submits, schedules or lists tasks, or runs a command for each task
    #[command(subcommand)]
    Tasks(Tasks),
    /// Runs a command while a lock is held, or prints its holder
    #[command(subcommand)]
    Lock(Lock),
    /// Keeps one instance of a command running among many machines, or prints the leader
    #[command(subcommand)]
    Election(Election),
    /// Spreads shards of work over many machines, or prints their owners
    #[command(subcommand)]
    Shards(Shards),
    /// Runs a command as a member of a group, or prints the members
    #[command(subcommand)]
    Group(Group),
    /// Runs a command while a permit is held, or prints how many are free
    #[command(subcommand)]
    Semaphore(Semaphore),
    /// Waits until a number of parties have arrived, or prints those that wait
    #[command(subcommand)]
    Barrier(Barrier),
    /// Counts a latch down, or waits until it is open
    #[command(subcommand)]
    Latch(Latch),
    /// Publishes a message to all subscribers of a topic, or prints the messages
    #[command(subcommand)]
    Topic(Topic),
    /// Deletes the resource at a path, with its content
    #[command(after_help = "\
Examples:
  atomix delete /users --cluster 127.0.0.1:8701
  atomix delete /jobs/nightly --force --cluster 127.0.0.1:8701
  atomix delete /team --recursive --cluster 127.0.0.1:8701

Exits with 1 if there is no resource, or if a client holds something of it, such as a lock. With --force, the holder loses it first. The
command then waits until the holder has released it, or the holder's session has ended. If that takes longer than --timeout, it exits with 4,
and the resource goes later. Until then, the cluster grants nothing at this path. Waiting clients fail: to let them go on, use `atomix revoke`
instead. That command also ends the session of a holder that does not let go.")]
    Delete {
        #[command(flatten)]
        at: At,
        /// Revoke what clients hold of it
        #[arg(long)]
        force: bool,
        /// Also delete all resources below the path
        #[arg(long, short)]
        recursive: bool,
    },
    /// Prints a resource or a folder as JSON Lines, from a cluster or a backup; to save a whole cluster, prefer `backup`
    Export(Export),
    /// Adds the content of an export to a cluster
    Import(Import),
    /// Takes a lock, permits or a leadership away from the holder; the next in line goes on
    Revoke(Revoke),
    /// Resumes a resource that has stopped
    #[command(after_help = "\
Example:
  atomix resume /hall/1 --cluster 127.0.0.1:8701

A program's own resource stops on all servers if its code panics, or if the servers have at least three different copies of it, and none
has a majority. The error of its next operation names the cause. Fix the code, raise the revision of its kind, and start all servers with it.
Repair copies that differ, as `atomix doctor` advises. Then resume the resource. Exits with 1 if a server still has the earlier code, or if
the resource had not stopped.")]
    Resume(At),
    /// Prints the kind of the resource at a path; exits with 1 if there is none
    #[command(after_help = "\
Example:
  atomix exists /users --cluster 127.0.0.1:8701")]
    Exists(At),
    /// Prints the paths of all resources and their kinds, or also their sizes
    #[command(after_help = "\
Examples:
  atomix list --cluster 127.0.0.1:8701
  atomix list /jobs --long --cluster 127.0.0.1:8701
  atomix list --sort bytes --limit 10 --cluster 127.0.0.1:8701

Without --long, a line is the path, a tab, and the kind. With it, `entries` counts keys, items, tasks, members, or holders and waiters. `bytes` is
about the size in a snapshot; in memory a resource needs more.")]
    List(ListResources),
    /// Prints the holders and waiters of all resources, with their clients and durations
    Holders(Holders),
    /// Lists the sessions of clients, prints what one holds, or ends one
    #[command(subcommand)]
    Session(Session),
    /// Writes the state of a running cluster to a file, or checks such a backup
    #[command(override_usage = "\
atomix backup [OPTIONS] --cluster <HOST:PORT,...> <FILE>
       atomix backup verify [--allow-unknown-kinds] <BACKUP>
       atomix backup inspect [--json] <BACKUP>")]
    #[command(mut_arg("cluster", |cluster| cluster.required(false).required_unless_present("verified")))]
    #[command(after_help = "\
Examples:
  atomix backup atomix.backup --cluster 127.0.0.1:8701,127.0.0.1:8702,127.0.0.1:8703
  atomix backup - --cluster 127.0.0.1:8701 | gzip > atomix.backup.gz
  atomix backup /var/backups/atomix --keep 14 --cluster 127.0.0.1:8701
  atomix backup verify atomix.backup
  atomix backup inspect atomix.backup

The cluster continues to serve. The file has every write that was acknowledged before the command began. An existing file is replaced when the
backup is complete and verified. If runs overlap, the later state stays. A copy of a running server's data directory is no backup.

`verify` needs no cluster. It exits with 0 if this program can restore the backup, and with 6 otherwise. If the backup has kinds of resources
that this program lacks, `verify` still compares the checksums, and names the kinds. `inspect` does the same, and lists the resources.")]
    Backup(Backup),
    /// Creates a new cluster from a backup, or from the data directory of a stopped server
    #[command(after_help = "\
Examples:
  atomix restore atomix.backup --data-dir data/new
  atomix restore data/1 --data-dir data/new
  gzip -dc atomix.backup.gz | atomix restore - --data-dir data/new

Don't restore if the cluster still has a leader or can be started again, because you would lose every write since the backup. To repair one
broken server of a working cluster, move its data directory aside and start it with an empty one. It then copies the current data.

If the cluster is lost for good, restore on one machine only, and move the data directories of the other servers aside. Then start all servers
with their usual seeds, the others with empty directories:
  atomix serve --listen 127.0.0.1:8701 --seeds 127.0.0.1:8701,127.0.0.1:8702,127.0.0.1:8703 --cluster-name shop --data-dir data/new

For fixed roles, start the restored server with only its own address in --bootstrap, and the others with --join.

A data directory lacks the writes that only other servers had. The new cluster refuses servers of the old cluster, and clients that were
connected to it. New fencing tokens are greater than the old ones. Locks become free when the sessions of their holders would have ended.")]
    Restore {
        /// A backup, - for standard input, or the data directory of a stopped server; it is only read
        source: PathBuf,
        /// The new data directory; it must be missing or empty
        #[arg(long, value_name = "DIRECTORY")]
        data_dir: PathBuf,
    },
    /// Prints the state of all servers of a cluster; to find a problem, prefer `doctor`
    #[command(after_help = "\
Examples:
  atomix status --cluster 127.0.0.1:8701,127.0.0.1:8702,127.0.0.1:8703
  atomix status --json --cluster 127.0.0.1:8701

Queries the servers in --cluster and all members that they know. Exits with 3 if none answers, and with 1 if they refuse this client.")]
    Status(ClusterQuery),
    /// Examines a cluster, and prints what is wrong, worst first, with the remedies
    Doctor(Doctor),
    /// Checks or prints the data directory of a stopped server
    #[command(subcommand)]
    Log(Log),
    /// Lists, adds, removes, promotes or demotes members of the cluster, or transfers the leadership
    #[command(subcommand)]
    Member(Member),
    /// Holds an upgrade open for a rollback, finishes it, or prints its state
    #[command(subcommand)]
    Upgrade(Upgrade),
    /// Changes or prints what clients may do, and their tokens
    #[command(subcommand)]
    Permit(Permit),
    /// Creates a CA, and certificates for servers and clients
    #[command(subcommand)]
    Cert(Cert),
    /// Prints a script that lets a shell complete commands and options
    #[command(
        alias = "completion",
        after_help = "\
Examples:
  atomix completions bash > ~/.local/share/bash-completion/completions/atomix
  atomix completions zsh > ~/.zfunc/_atomix
  atomix completions fish > ~/.config/fish/completions/atomix.fish

The directory must exist, and for zsh it must be in `fpath`. The Debian package installs these scripts."
    )]
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Writes a man page for each command into a directory
    #[command(after_help = "\
Example:
  atomix man ~/.local/share/man/man1

After that, `man atomix-lock-run` describes `atomix lock run`. The Debian package installs these pages.")]
    Man {
        /// The directory; it is created if it is missing
        directory: PathBuf,
    },
    /// Holds a lock or leads an election, and writes to the guarded resource of the demo
    #[command(hide = true)]
    DemoHolder(DemoHolder),
    /// Runs tasks for the other members of a group, and has them run some
    #[command(hide = true)]
    DemoMember(DemoMember),
    /// Runs a command for a process that holds a lock, and ends the command when that process is gone
    #[command(hide = true)]
    Supervise {
        #[arg(last = true, required = true)]
        command: Vec<std::ffi::OsString>,
    },
    /// Creates a directory, prints its path, and removes it when standard input closes
    #[command(hide = true)]
    Guard { place: PathBuf },
}

/// How to reach a cluster.
#[derive(Clone, Debug, Args)]
pub(crate) struct Cluster {
    /// Servers of the cluster; one running server is enough
    #[arg(long, env = "ATOMIX_CLUSTER", required = true)]
    #[arg(value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = addresses)]
    pub(crate) cluster: Vec<String>,
    /// Maximum wait for the cluster
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub(crate) timeout: Duration,
    /// Text that operators see with the session of this command, such as the name of a job
    #[arg(long, env = "ATOMIX_LABEL", hide_env_values = true, value_name = "TEXT")]
    pub(crate) label: Option<std::ffi::OsString>,
    #[command(flatten)]
    pub(crate) identity: Identity,
    /// End when standard input closes
    #[arg(long, hide = true)]
    pub(crate) exit_with_stdin: bool,
}

impl Cluster {
    /// Settings of the demo's clients.
    pub(crate) fn at(servers: Vec<String>) -> Self {
        let timeout = Duration::from_secs(10);
        let identity = Identity::default();
        Cluster { cluster: servers, timeout, label: None, identity, exit_with_stdin: false }
    }
}

/// A resource, and how to reach its cluster.
#[derive(Debug, Args)]
pub(crate) struct At {
    /// Path of the resource, such as /jobs/nightly
    pub(crate) path: String,
    #[command(flatten)]
    pub(crate) cluster: Cluster,
}

/// A resource to print.
#[derive(Debug, Args)]
pub(crate) struct ResourceQuery {
    #[command(flatten)]
    pub(crate) at: At,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// A cluster to print.
#[derive(Debug, Args)]
pub(crate) struct ClusterQuery {
    #[command(flatten)]
    pub(crate) cluster: Cluster,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// Settings of a holder in the demo.
#[derive(Debug, Args)]
pub(crate) struct DemoHolder {
    #[command(flatten)]
    pub(crate) cluster: Cluster,
    #[arg(long, value_parser = duration)]
    pub(crate) session_timeout: Duration,
    /// Lead the election instead of holding the lock.
    #[arg(long)]
    pub(crate) election: bool,
    /// Port of the guarded resource on loopback.
    #[arg(long)]
    pub(crate) guarded: u16,
}

/// Settings of a member in the demo.
#[derive(Debug, Args)]
pub(crate) struct DemoMember {
    #[command(flatten)]
    pub(crate) cluster: Cluster,
    #[arg(long)]
    pub(crate) id: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        command_line().debug_assert();
    }
}
