//! `atomix member`.

use atomix::MemberKind;
use clap::{Args, Subcommand};

use super::values::{address, kind, server_name};
use super::{Cluster, ClusterQuery};

/// Kinds that have the log.
const WITH_LOG: [MemberKind; 2] = [MemberKind::Voter, MemberKind::Learner];
/// Kinds that have no vote.
const WITHOUT_VOTE: [MemberKind; 2] = [MemberKind::Learner, MemberKind::Reserve];

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  export ATOMIX_CLUSTER=127.0.0.1:8701,127.0.0.1:8702,127.0.0.1:8703
  atomix member list
  atomix member plan --remove 2
  atomix member add 127.0.0.1:8704
  atomix member remove 2
  atomix member demote 127.0.0.1:8703
  atomix member transfer

A change takes effect as a whole or not at all. It applies to the configuration that the command has read: if another change came first, the leader
refuses it, and the command exits with 1. `add` makes several changes, and reports each. Exits with 3 if no leader is reached, and with 4 if the
outcome is unknown: see `atomix member list`.")]
pub(crate) enum Member {
    /// Prints the members: their kinds, and how far their logs are
    #[command(after_help = "\
Examples:
  atomix member list --cluster 127.0.0.1:8701
  atomix member list --json --cluster 127.0.0.1:8701

`behind` is the number of entries of the leader's log that are not durable on the server.")]
    List(ClusterQuery),
    /// Prints how many failures the cluster would tolerate after a change
    Plan(MemberPlan),
    /// Adds a running server to a cluster with fixed roles, and gives it a vote once it has caught up; a server with --seeds adds itself
    Add(MemberAdd),
    /// Removes members, as one change
    #[command(after_help = "\
Example:
  atomix member remove 2 --cluster 127.0.0.1:8701

A leader can be removed: another server leads then. Ids are never used again. A removed server continues to run, without a vote.

Don't remove a server that is only down for a while, because it can only return with an empty data directory. Keep its old directory until
this command has succeeded and the remaining servers are ready.")]
    Remove {
        /// Ids or addresses of the members
        #[arg(required = true, value_name = "ID|HOST:PORT", value_parser = server_name)]
        servers: Vec<String>,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Makes a learner that has caught up a voter, or a reserve member a learner
    #[command(after_help = "\
Examples:
  atomix member promote 4 --cluster 127.0.0.1:8701
  atomix member promote 5 --to learner --cluster 127.0.0.1:8701

The leader refuses a learner that has not caught up with the log.")]
    Promote {
        /// Id or address of the member
        #[arg(value_name = "ID|HOST:PORT", value_parser = server_name)]
        server: String,
        /// New kind of the member
        #[arg(long, value_name = "KIND", default_value = "voter", value_parser = kind(&WITH_LOG))]
        to: MemberKind,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Removes the vote of a member, or also its log
    #[command(after_help = "\
Example:
  atomix member demote 2 --to reserve --cluster 127.0.0.1:8701")]
    Demote {
        /// Id or address of the member
        #[arg(value_name = "ID|HOST:PORT", value_parser = server_name)]
        server: String,
        /// New kind of the member
        #[arg(long, value_name = "KIND", default_value = "learner", value_parser = kind(&WITHOUT_VOTE))]
        to: MemberKind,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Transfers the leadership to another voter
    #[command(after_help = "\
Examples:
  atomix member transfer --cluster 127.0.0.1:8701
  atomix member transfer 2 --cluster 127.0.0.1:8701

Without a member, the leader chooses the voter. Commands in flight wait for the new leader.")]
    Transfer {
        /// Id or address of the new leader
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

/// Options of all commands that make a change.
#[derive(Debug, Args)]
pub(crate) struct ChangeOptions {
    /// Make the change only if the configuration has this index [default: the index that the command reads]
    #[arg(long, value_name = "INDEX")]
    pub(crate) expected: Option<u64>,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) cluster: Cluster,
}

/// A planned change.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  atomix member plan --remove 2 --cluster 127.0.0.1:8701
  atomix member plan --promote 4 --remove 1 --json --cluster 127.0.0.1:8701

All options together are one change. The command changes nothing. It exits with 0 even if the leader would refuse the change, and prints the reason.
A server to add must be running. It would become a learner, or with --reserve a reserve member.")]
pub(crate) struct MemberPlan {
    /// Address of a server to add
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub(crate) add: Vec<String>,
    /// Add as reserve members
    #[arg(long, requires = "add")]
    pub(crate) reserve: bool,
    /// Id or address of a member to remove
    #[arg(long, value_name = "ID|HOST:PORT", value_parser = server_name)]
    pub(crate) remove: Vec<String>,
    /// Id or address of a learner to make a voter
    #[arg(long, value_name = "ID|HOST:PORT", value_parser = server_name)]
    pub(crate) promote: Vec<String>,
    /// Id or address of a member that loses its vote
    #[arg(long, value_name = "ID|HOST:PORT", value_parser = server_name)]
    pub(crate) demote: Vec<String>,
    /// New kind of the demoted members
    #[arg(long, value_name = "KIND", default_value = "learner", requires = "demote", value_parser = kind(&WITHOUT_VOTE))]
    pub(crate) to: MemberKind,
    #[command(flatten)]
    pub(crate) options: ChangeOptions,
}

/// A server to add.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  atomix member add 127.0.0.1:8704 --cluster 127.0.0.1:8701
  atomix member add 127.0.0.1:8704 --replace 2 --timeout 5m --cluster 127.0.0.1:8701

A server that starts from seeds becomes a member by itself. For fixed roles, start the server first, with an empty data directory and
`atomix serve --join ... --as learner`. (Without --as learner it gets its vote by itself,
and needs no `add`.) A new server becomes a learner: it receives the log, and has no vote. When it has caught up, it becomes a voter. In the same
change, the member that it replaces leaves. A server with a new data directory replaces the member that had its address before.

If the server does not catch up within --timeout, it stays a learner, and the command exits with 1. Repeat the command to continue, or use `promote`.

An existing member gets the kind and the priority that the options name. This never removes its vote or its log. A voter replaces no other member.")]
pub(crate) struct MemberAdd {
    /// Address of the server
    #[arg(value_name = "HOST:PORT", value_parser = address)]
    pub(crate) server: String,
    /// Add a learner, which has the log and no vote
    #[arg(long, conflicts_with = "reserve")]
    pub(crate) learner: bool,
    /// Add a reserve member, which has neither a vote nor the log
    #[arg(long)]
    pub(crate) reserve: bool,
    /// Voters with a greater priority are preferred as leaders [default: 0, or the present priority]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) priority: Option<u8>,
    /// Id or address of the member that the server replaces
    #[arg(long, value_name = "ID|HOST:PORT", value_parser = server_name)]
    pub(crate) replace: Option<String>,
    #[command(flatten)]
    pub(crate) options: ChangeOptions,
}
