//! The command-line definition. Clap turns the doc comments on commands and options into their `--help` text.

mod access;
mod backup;
mod coordination;
mod data;
mod doctor;
mod etcd;
mod global;
mod help;
mod journal;
mod list;
mod log;
mod member;
mod output;
mod parser;
mod rate_limiter;
mod revocation;
mod serve;
mod session;
mod shards;
mod tasks;
mod transfer;
mod txn;
mod upgrade;
pub(crate) mod values;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser};

pub(crate) use self::backup::Backup;
pub(crate) use self::global::move_after_command;
pub(crate) use self::output::Output;
pub(crate) use self::parser::{command_line, command_line_for};
use self::values::{addresses, duration};
pub(crate) use self::{
    access::*, coordination::*, data::*, doctor::*, etcd::*, journal::*, list::*, log::*, member::*,
    rate_limiter::*, revocation::*, serve::*, session::*, shards::*, tasks::*, transfer::*, txn::*,
    upgrade::*,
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
  0    Success.
  1    The request was rejected, or what you asked for doesn't exist.
  2    The arguments or settings are invalid.
  3    The cluster is unreachable or has no leader.
  4    The outcome is unknown. Check whether the change took effect before you retry.
  5    The lock, permit, task or group membership that a command was running under was lost.
  6    The data directory is in use, unwritable, corrupt or not this server's, or its disk failed.
  7    Another running process has this server's identity.
  8    `atomix doctor` reported a warning.
  9    `atomix doctor` reported a critical problem.
  10   A condition of `atomix txn` wasn't met.
  130  The command was interrupted.

Commands that run a program, such as `atomix lock run`, exit with that program's exit code. If a
signal killed the program, they exit with 128 plus the signal number.";

/// Distributed locks, leader election, maps and task queues, replicated with Raft.
#[derive(Debug, Parser)]
#[command(name = "atomix", version, after_help = EXAMPLES, defer = true)]
pub(crate) enum Command {
    /// Starts a local cluster, kills servers and lock holders, and checks the results
    #[command(after_help = "\
Example:
  atomix demo

Starts three servers on loopback addresses, with their data in a temporary directory. The demo
prints each step and check, followed by a table of how many checks passed in each part. At the end,
it stops the servers and removes the directory.

Exits with 0 only if every check passed.")]
    Demo,
    /// Runs one server
    Serve(Serve),
    /// Runs a whole cluster in one process, for development and tests
    Dev(Dev),
    /// Checks a server's settings without starting it
    #[command(subcommand)]
    Config(Config),
    /// Imports data from etcd, so that etcd clients can use Atomix instead
    #[command(subcommand)]
    Etcd(Etcd),
    /// Reads, writes or watches a map
    #[command(subcommand)]
    Map(Map),
    /// Reads, changes or watches a set
    #[command(subcommand)]
    Set(Set),
    /// Reads or changes a multimap, in which each key can have several values
    #[command(subcommand)]
    Multimap(MultiMap),
    /// Reads, sets or watches a single value
    #[command(subcommand)]
    Value(Value),
    /// Reads, changes or watches a 64-bit counter
    #[command(subcommand)]
    Long(Long),
    /// Generates unique numeric IDs
    #[command(subcommand)]
    Ids(Ids),
    /// Runs an atomic transaction across several resources
    Txn(Txn),
    /// Pushes, pops or watches queue items (use `tasks` if failed work must be retried)
    #[command(subcommand)]
    Queue(Queue),
    /// Submits, schedules and manages background tasks, or runs a worker for them
    #[command(subcommand)]
    Tasks(Tasks),
    /// Runs a command while holding a lock, or shows who holds the lock
    #[command(subcommand)]
    Lock(Lock),
    /// Runs a command on one elected machine at a time, or shows which one is elected
    #[command(subcommand)]
    Election(Election),
    /// Divides shards of work among several machines, or shows who owns them
    #[command(subcommand)]
    Shards(Shards),
    /// Runs a command as a member of a group, or lists the group's members
    #[command(subcommand)]
    Group(Group),
    /// Limits how many commands run at the same time, or shows the free permits
    #[command(subcommand)]
    Semaphore(Semaphore),
    /// Limits how often something happens for each key
    #[command(subcommand)]
    RateLimiter(RateLimiter),
    /// Waits until a given number of clients arrive, or shows who is waiting
    #[command(subcommand)]
    Barrier(Barrier),
    /// Counts a latch down, or waits for it to reach zero
    #[command(subcommand)]
    Latch(Latch),
    /// Publishes a message to a topic, or subscribes to the topic
    #[command(subcommand)]
    Topic(Topic),
    /// Appends to or reads a journal, whose readers can resume and replay
    #[command(subcommand)]
    Journal(Journal),
    /// Deletes a resource and its contents
    #[command(after_help = "\
Examples:
  atomix delete /users --cluster 127.0.0.1:8701
  atomix delete /jobs/nightly --force --cluster 127.0.0.1:8701
  atomix delete /team --recursive --cluster 127.0.0.1:8701

Exits with 1 if the resource doesn't exist, or if it is in use, such as a lock that a client holds.

--recursive isn't atomic. It skips the resources that it can't delete, and exits with 4 if it
deleted only some of them.

With --force, the command first revokes what clients hold. It then waits until each holder has
released the resource or lost its session. If that takes longer than --timeout, the command exits
with 4, and the cluster completes the deletion later. Until then, no client can acquire anything at
this path.

Clients that are waiting for the resource get an error. To free a stuck lock for the next waiter,
use `atomix revoke` instead, which also ends the holder's session if it doesn't release the lock.")]
    Delete {
        #[command(flatten)]
        at: At,
        /// Delete the resource even if it is in use, by revoking what clients hold
        #[arg(long)]
        force: bool,
        /// Also delete all resources below the path
        #[arg(long, short)]
        recursive: bool,
    },
    /// Exports a resource or folder as JSON Lines (use `backup` for a whole cluster)
    Export(Export),
    /// Loads the output of `export` into a cluster
    Import(Import),
    /// Takes a lock, permit, leadership or shard away from its holder
    Revoke(Revoke),
    /// Resumes a custom resource that the servers stopped after a failure
    #[command(after_help = "\
Example:
  atomix resume /hall/1 --cluster 127.0.0.1:8701

The servers stop a custom resource if its code panics. They also stop it if they have three or more
different copies of it and none of the copies is on a majority of the servers. Any operation on a
stopped resource returns an error that states the cause.

Before you resume the resource, fix its code, increase its `Resource::REVISION`, and restart all
servers with the new code. If the servers' copies differ, repair them as `atomix doctor` recommends.

Exits with 1 if a server still runs the old code, or if the resource isn't stopped.")]
    Resume(At),
    /// Prints the type of the resource at a path, or exits with 1 if there is none
    #[command(after_help = "\
Example:
  atomix exists /users --cluster 127.0.0.1:8701")]
    Exists(At),
    /// Lists resources with their types, and optionally their sizes
    #[command(after_help = "\
Examples:
  atomix list --cluster 127.0.0.1:8701
  atomix list /jobs --long --cluster 127.0.0.1:8701
  atomix list --sort bytes --limit 10 --cluster 127.0.0.1:8701

By default, each line contains a resource's path and its type, separated by a tab.

Columns with --long:
  path     The resource's path.
  kind     The resource type, such as map or lock.
  entries  The number of keys, items, tasks or members, or of holders and waiters.
  bytes    The approximate size of the resource in a snapshot. It takes more space in memory.
  size     The same size in readable units. `(stopped)` marks a resource that rejects all
           operations: see `atomix resume --help`.")]
    List(ListResources),
    /// Lists the clients that hold or are waiting for locks and other resources
    Holders(Holders),
    /// Lists client sessions, shows what a session holds, or ends a session
    #[command(subcommand)]
    Session(Session),
    /// Backs up a running cluster to a file, or checks a backup
    #[command(override_usage = "\
atomix backup [OPTIONS] --cluster <HOST:PORT,...> <FILE>
       atomix backup verify [--allow-unknown-kinds] <BACKUP>
       atomix backup inspect [--json] <BACKUP>")]
    #[command(after_help = "\
Examples:
  atomix backup atomix.backup --cluster 127.0.0.1:8701,127.0.0.1:8702,127.0.0.1:8703
  atomix backup - --cluster 127.0.0.1:8701 | gzip > atomix.backup.gz
  atomix backup /var/backups/atomix --keep 14 --cluster 127.0.0.1:8701
  atomix backup verify atomix.backup
  atomix backup inspect atomix.backup

The cluster keeps serving requests during a backup. The backup contains every write that was
acknowledged before the command started. An existing file is only replaced once the new backup is
complete and verified. If two runs write to the same file at the same time, the newer state is kept.
Don't copy a running server's data directory instead, because such a copy isn't a valid backup.

Only its owner can read a new backup file. A file that is replaced keeps its owner, group and mode.
With --keep, a backup that fails verification is left as atomix-unverified.backup, and a run waits
up to 15 minutes for another one that uses the same directory.

`atomix backup verify` checks a backup without contacting a cluster. It exits with 0 if this build
of atomix can restore the backup, and with 6 otherwise. If the backup contains resource types that
this build doesn't know, the command still verifies the checksums, and lists those types.

`atomix backup inspect` runs the same checks and also lists the resources in the backup. See
`atomix list --help` for the columns of its table.")]
    Backup(Backup),
    /// Creates a new cluster from a backup or from a stopped server's data directory
    #[command(after_help = "\
Examples:
  atomix restore atomix.backup --data-dir data/new
  atomix restore data/1 --data-dir data/new
  gzip -dc atomix.backup.gz | atomix restore - --data-dir data/new

Don't restore if the cluster still has a leader or can be started again, because you would lose
every write since the backup. To repair one broken server of a working cluster, move its data
directory aside and start it with an empty one. The server then copies the current data from the
others.

If the cluster is permanently lost, restore on one machine only, and move the other servers' data
directories aside. Then start all servers with their usual --seeds. Only the restored server has
data, and the others start with empty directories.

Example of starting the restored server:
  atomix serve --listen 127.0.0.1:8701 --seeds 127.0.0.1:8701,127.0.0.1:8702,127.0.0.1:8703 --cluster-name shop --data-dir data/new

The restored cluster serves reads and writes immediately. It grants no locks for the first 30s, or
for --longest-session-timeout if you lower that, because old clients may still hold them. A call
that would time out before then fails immediately, and reports how long remains.

The backup's age counts toward TTLs and delays, so entries that have expired since the backup remain
expired, and the command lists them by resource. Check this machine's clock first. A data directory
doesn't record the date, so its TTLs and delays continue where they were when its server stopped.

If you use fixed roles, start the restored server with only its own address in --bootstrap, and
start the others with --join.

If you restore from a data directory, any writes that only reached other servers are lost.

The new cluster rejects the old cluster's servers, as well as clients that were connected to the old
cluster. Its fencing tokens are higher than the old ones. Locks that were held are released when the
sessions of their old holders expire.

The servers get new IDs, so update any certificate or script that has one.")]
    Restore {
        /// Backup file, `-` for standard input, or the data directory of a stopped server. The source isn't
        /// modified
        source: PathBuf,
        /// Data directory to create. If it already exists, it must be empty
        #[arg(long, value_name = "DIRECTORY")]
        data_dir: PathBuf,
        /// Give entries the TTLs, and tasks the delays, that they had in the backup, instead of subtracting
        /// the backup's age. This brings back entries that have expired since
        #[arg(long)]
        keep_ttls: bool,
    },
    /// Shows the state of every server (use `doctor` to diagnose a problem)
    #[command(after_help = "\
Examples:
  atomix status --cluster 127.0.0.1:8701,127.0.0.1:8702,127.0.0.1:8703
  atomix status --json --cluster 127.0.0.1:8701

Queries the servers in --cluster and every other member that they know of, so it works even when
there is no leader. Any problems are listed below the two tables.

Columns of the first table:
  server    The server's ID, or `-` if it has none yet or didn't respond.
  address   The address at which the server was queried.
  role      What the server is doing: `leader`, `follower`, `pre-candidate` or `candidate` (trying
            to get elected), `forming` (waiting to form a cluster), `joiner` (waiting to be added),
            `removed` or `failed`. A server is `unreachable` if it didn't respond, and `denied` if
            it rejected this client.
  vote      Whether the server is a voter.
  leader    The ID of the leader, as far as this server knows.
  term      The server's Raft term, a number that increases with each election.
  last      The index of the last entry in the server's log.
  durable   The index of the last entry that the server has safely written to disk.
  commit    The index of the last entry that the server knows to be committed.
  applied   The index of the last entry that the server has applied to its copy of the data.
  snapshot  The index of the last entry that the server's newest snapshot includes.
  sessions  The number of open client sessions.
  version   The version of Atomix that the server runs.

Columns of the second table, which covers the time since each server started:
  entries/sync       The average number of log entries written per disk sync.
  entries/append     The average number of log entries in each replication message that the server
                     sent as the leader.
  reads/round        The average number of linearizable reads served each time the server asked a
                     majority to confirm that it is still the leader.
  largest in flight  The highest number of replication messages that the server had sent to one
                     follower without having received an acknowledgment yet.
  from table         The number of retried writes that had already been applied. The server answered
                     them from its table of stored responses instead of applying them again.

Exits with 3 if no server responds, and with 1 if the servers reject this client.")]
    Status(ClusterQuery),
    /// Checks a cluster for problems and suggests how to fix them
    Doctor(Doctor),
    /// Verifies or inspects the data directory of a stopped server
    #[command(subcommand)]
    Log(Log),
    /// Lists or changes the cluster's servers, or transfers leadership to another one
    #[command(subcommand)]
    Member(Member),
    /// Shows an upgrade's progress, holds it so that you can roll back, or finishes it
    #[command(subcommand)]
    Upgrade(Upgrade),
    /// Manages client permissions and access tokens
    #[command(subcommand)]
    Permit(Permit),
    /// Creates a certificate authority (CA) and TLS certificates for servers and clients
    #[command(subcommand)]
    Cert(Cert),
    /// Prints a shell completion script
    #[command(
        alias = "completion",
        after_help = "\
Examples:
  atomix completions bash > ~/.local/share/bash-completion/completions/atomix
  atomix completions zsh > ~/.zfunc/_atomix
  atomix completions fish > ~/.config/fish/completions/atomix.fish

The directory must already exist. For zsh, it must also be listed in `fpath`. If you installed the
Debian package, these scripts are already in place."
    )]
    Completions {
        /// Shell to generate the script for
        shell: clap_complete::Shell,
    },
    /// Writes a man page for each command to a directory
    #[command(after_help = "\
Example:
  atomix man ~/.local/share/man/man1

You can then read about `atomix lock run`, for example, with `man atomix-lock-run`. If you installed
the Debian package, these pages are already in place.")]
    Man {
        /// Directory to write the pages to, which is created if necessary
        directory: PathBuf,
    },
    /// Holds a lock or wins an election, and writes to the demo's fenced store
    #[command(hide = true)]
    DemoHolder(DemoHolder),
    /// Joins the demo's group, and exchanges tasks with the other members
    #[command(hide = true)]
    DemoMember(DemoMember),
    /// Runs a command on behalf of a lock holder, and stops the command if the holder exits
    #[command(hide = true)]
    Supervise {
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
    /// Creates a directory, prints its path, and removes it when standard input closes
    #[command(hide = true)]
    Guard { place: PathBuf },
}

/// Options for connecting to a cluster.
#[derive(Clone, Debug, Args)]
pub(crate) struct Cluster {
    /// Addresses of the cluster's servers. One running server is enough to find the others
    #[arg(long, env = "ATOMIX_CLUSTER", required = true)]
    #[arg(value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = addresses)]
    pub(crate) cluster: Vec<String>,
    /// How long to wait for a connection to the cluster, and for each response
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub(crate) timeout: Duration,
    /// Label that identifies this command in `atomix session list`, such as the name of a job
    #[arg(long, env = "ATOMIX_LABEL", hide_env_values = true, value_name = "TEXT")]
    pub(crate) label: Option<OsString>,
    #[command(flatten)]
    pub(crate) identity: Identity,
    /// Exit when standard input closes
    #[arg(long, hide = true)]
    pub(crate) exit_with_stdin: bool,
}

impl Cluster {
    /// Returns the options with which the demo's clients connect to `servers`.
    pub(crate) fn at(servers: Vec<String>) -> Self {
        let timeout = Duration::from_secs(10);
        let identity = Identity::default();
        Cluster { cluster: servers, timeout, label: None, identity, exit_with_stdin: false }
    }
}

/// A resource's path, and the options for connecting to its cluster.
#[derive(Debug, Args)]
pub(crate) struct At {
    /// Path of the resource, such as /jobs/nightly
    pub(crate) path: String,
    #[command(flatten)]
    pub(crate) cluster: Cluster,
}

/// Arguments of a command that prints something about a resource, optionally as JSON.
#[derive(Debug, Args)]
pub(crate) struct ResourceQuery {
    #[command(flatten)]
    pub(crate) at: At,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of a command that prints something about a cluster, optionally as JSON.
#[derive(Debug, Args)]
pub(crate) struct ClusterQuery {
    #[command(flatten)]
    pub(crate) cluster: Cluster,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of the demo's lock holder or election candidate.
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

/// Arguments of the demo's group member.
#[derive(Debug, Args)]
pub(crate) struct DemoMember {
    #[command(flatten)]
    pub(crate) cluster: Cluster,
    #[arg(long)]
    pub(crate) id: String,
}
