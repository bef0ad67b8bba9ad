//! Arguments of `atomix member`.

use atomix::MemberKind;
use clap::{Args, Subcommand};

use super::values::{address, kind, server_name};
use super::{Cluster, ClusterQuery};

/// The roles that receive the log, and to which a member can be promoted.
const WITH_LOG: [MemberKind; 2] = [MemberKind::Voter, MemberKind::Learner];
/// The roles that don't vote, and to which a member can be demoted.
const WITHOUT_VOTE: [MemberKind; 2] = [MemberKind::Learner, MemberKind::Reserve];

#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  export ATOMIX_CLUSTER=127.0.0.1:8701,127.0.0.1:8702,127.0.0.1:8703
  atomix member list
  atomix member plan --remove 2
  atomix member add 127.0.0.1:8704
  atomix member remove 2
  atomix member demote 127.0.0.1:8703
  atomix member transfer

Each membership change is atomic. A command first reads the current membership, called the
configuration, and then asks the leader to change it. If someone else changed it in between, the
leader rejects the request and the command exits with 1. `atomix member add` makes several changes
in a row, and reports each one.

Exits with 3 if no leader can be reached. Exits with 4 if the outcome is unknown, in which case you
should check `atomix member list` before you retry.

If the leader fails during a change, electing a new one can need a majority of both the old and the
new voters, so start any server that was being promoted.")]
pub(crate) enum Member {
    /// Lists the cluster's members, with their roles and how far each has caught up with the leader
    #[command(after_help = "\
Examples:
  atomix member list --cluster 127.0.0.1:8701
  atomix member list --json --cluster 127.0.0.1:8701

Columns:
  server    The member's ID.
  kind      `voter`, `learner` (a standby, which receives the log but doesn't vote), `reserve` (has
            neither a vote nor the log), or `leaving` (a voter that is being removed).
  priority  Voters with a higher priority are preferred as the leader.
  address   The address at which the member is reached.
  role      What the member is doing now, such as `leader` or `follower`. It is `unreachable` if the
            member didn't respond.
  match     The index of the last log entry that the member has safely written to disk.
  behind    The number of entries in the leader's log that the member hasn't written to disk yet.
  zone      The member's --zone. Only shown with automatic roles.
  next      The next change that the leader plans for the member, such as `becomes a voter in 12s`,
            or `-` if there is none. Only shown with automatic roles.

The `configuration` line above the table shows the log index of the current membership, which you
can pass to the --expected option of the other member commands.")]
    List(ClusterQuery),
    /// Previews a membership change, and shows how many failures the cluster would tolerate
    Plan(MemberPlan),
    /// Adds a running server to a cluster with fixed roles, and makes it a voter once it has caught up
    Add(MemberAdd),
    /// Removes one or more members in a single change
    #[command(after_help = "\
Example:
  atomix member remove 2 --cluster 127.0.0.1:8701

You can remove the leader, in which case another server takes over. A removed server keeps running
without a vote until you stop it, and its ID is never reused.

Don't remove a server that is only down for a while, because it can only return with an empty data
directory. Keep its old directory until this command has succeeded and the remaining servers are
ready.")]
    Remove {
        /// IDs or addresses of the members to remove
        #[arg(required = true, value_name = "ID|HOST:PORT", value_parser = server_name)]
        servers: Vec<String>,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Promotes a learner (a standby) to a voter, or a reserve member to a learner
    #[command(after_help = "\
Examples:
  atomix member promote 4 --cluster 127.0.0.1:8701
  atomix member promote 5 --to learner --cluster 127.0.0.1:8701

A learner can only become a voter once it has caught up with the leader's log.")]
    Promote {
        /// ID or address of the member
        #[arg(value_name = "ID|HOST:PORT", value_parser = server_name)]
        server: String,
        /// Role to give the member
        #[arg(long, value_name = "KIND", default_value = "voter", value_parser = kind(&WITH_LOG))]
        to: MemberKind,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Demotes a member to a learner, which doesn't vote, or to a reserve member, which doesn't keep the log
    /// either
    #[command(after_help = "\
Example:
  atomix member demote 2 --to reserve --cluster 127.0.0.1:8701")]
    Demote {
        /// ID or address of the member
        #[arg(value_name = "ID|HOST:PORT", value_parser = server_name)]
        server: String,
        /// Role to give the member
        #[arg(long, value_name = "KIND", default_value = "learner", value_parser = kind(&WITHOUT_VOTE))]
        to: MemberKind,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Transfers leadership to another voter
    #[command(after_help = "\
Examples:
  atomix member transfer --cluster 127.0.0.1:8701
  atomix member transfer 2 --cluster 127.0.0.1:8701

If you don't specify a member, the leader chooses one of the other voters. Writes that are in flight
wait for the new leader.")]
    Transfer {
        /// ID or address of the voter that should become the leader
        #[arg(value_name = "ID|HOST:PORT", value_parser = server_name)]
        server: Option<String>,
        #[command(flatten)]
        look: ClusterQuery,
    },
}

impl Member {
    pub(crate) fn cluster(&self) -> &Cluster {
        match self {
            Member::List(look) | Member::Transfer { look, .. } => &look.cluster,
            Member::Plan(MemberPlan { options, .. })
            | Member::Add(MemberAdd { options, .. })
            | Member::Remove { options, .. }
            | Member::Promote { options, .. }
            | Member::Demote { options, .. } => &options.cluster,
        }
    }
}

/// The options shared by all commands that plan or make a membership change.
#[derive(Debug, Args)]
pub(crate) struct ChangeOptions {
    /// Make the change only if the membership is unchanged since `atomix member list` showed this
    /// configuration index [default: the current index]
    #[arg(long, value_name = "INDEX")]
    pub(crate) expected: Option<u64>,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) cluster: Cluster,
}

/// Arguments of `atomix member plan`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  atomix member plan --remove 2 --cluster 127.0.0.1:8701
  atomix member plan --promote 4 --remove 1 --json --cluster 127.0.0.1:8701

The options together describe one change, which this command only previews. A server that you pass
to --add must be running. The plan adds it as a learner, or as a reserve member with --reserve.

The first table has rows for the cluster before and after the change. If the change goes through a
transition in which both the old and the new voters must agree, there is also a `during` row. The
second table lists the members after the change, as `atomix member list` would.

Columns of the first table:
  voters      The number of voters.
  needed      The number of voters that form a majority.
  may fail    The number of voters that can fail without the cluster losing its majority.
  answer now  The number of voters that are currently responding to the leader, including the leader
              itself.

If the leader would reject the change, the command prints the reason, but still exits with 0.")]
pub(crate) struct MemberPlan {
    /// Address of a server to add
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub(crate) add: Vec<String>,
    /// Add the servers as reserve members instead of learners
    #[arg(long, requires = "add")]
    pub(crate) reserve: bool,
    /// ID or address of a member to remove
    #[arg(long, value_name = "ID|HOST:PORT", value_parser = server_name)]
    pub(crate) remove: Vec<String>,
    /// ID or address of a learner to promote to a voter
    #[arg(long, value_name = "ID|HOST:PORT", value_parser = server_name)]
    pub(crate) promote: Vec<String>,
    /// ID or address of a voter to demote
    #[arg(long, value_name = "ID|HOST:PORT", value_parser = server_name)]
    pub(crate) demote: Vec<String>,
    /// Role to give the demoted members
    #[arg(long, value_name = "KIND", default_value = "learner", requires = "demote", value_parser = kind(&WITHOUT_VOTE))]
    pub(crate) to: MemberKind,
    #[command(flatten)]
    pub(crate) options: ChangeOptions,
}

/// Arguments of `atomix member add`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  atomix member add 127.0.0.1:8704 --cluster 127.0.0.1:8701
  atomix member add 127.0.0.1:8704 --replace 2 --timeout 5m --cluster 127.0.0.1:8701

You don't need this command for a server that you start with --seeds, or with --join alone, because
such a server adds itself. To add a server manually, first start it with an empty data directory and
`atomix serve --join ... --as learner`.

The server starts out as a learner, which receives the log but doesn't vote. Once it has caught up,
it becomes a voter, and the member given in --replace is removed in the same change. If a member
with a different data directory had the same address, the new server replaces that member
automatically.

If the server doesn't catch up within --timeout, it remains a learner and the command exits with 1.
Run the command again to continue, or use `atomix member promote`.

If the server is already a member, the command updates its role and priority, but never demotes it.
A server that is already a voter can't replace another member.")]
pub(crate) struct MemberAdd {
    /// Address of the server to add
    #[arg(value_name = "HOST:PORT", value_parser = address)]
    pub(crate) server: String,
    /// Add the server as a learner (a standby), which receives the log but doesn't vote
    #[arg(long, conflicts_with = "reserve")]
    pub(crate) learner: bool,
    /// Add the server as a reserve member, which has neither a vote nor the log
    #[arg(long)]
    pub(crate) reserve: bool,
    /// Priority for becoming the leader. Voters with a higher priority are preferred [default: 0, or the
    /// member's current priority]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) priority: Option<u8>,
    /// ID or address of a member to replace with the new server
    #[arg(long, value_name = "ID|HOST:PORT", value_parser = server_name)]
    pub(crate) replace: Option<String>,
    #[command(flatten)]
    pub(crate) options: ChangeOptions,
}
