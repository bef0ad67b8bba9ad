//! This server's membership status, and information about the other members that isn't in Raft's
//! configuration.

use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::advice::REJOIN;
use atomix_protocol::autopilot::{Intent, Profile};
use atomix_protocol::change::Change;
use atomix_protocol::status::Status;
use atomix_protocol::{
    Address, ClusterId, Configuration, Incarnation, Index, LinkId, LocalTime, Member, ServerId, Term,
};

use crate::autopilot::arrival::Arrival;
use crate::autopilot::crashes::Process;
use crate::autopilot::policy::Disk;
use crate::autopilot::removal::RejectionStreak;
use crate::autopilot::standing::Standing;
use crate::connections::address_checks::AddressCheck;
use crate::connections::former_address::FormerAddress;

/// This server's progress from an empty data directory to cluster membership.
#[derive(Debug)]
pub(crate) enum Membership {
    /// The data directory's incarnation is being written. The server doesn't talk to other servers until that
    /// write is durable.
    Fresh,
    /// The data directory has an incarnation but no configuration.
    Empty {
        /// The cluster that the listed servers belong to, if they have one that doesn't include this server.
        outside_of: Option<ClusterId>,
    },
    /// The first configuration that includes this data directory is being written.
    Adopting(Adoption),
    /// The server takes part in consensus.
    Member {
        /// Whether the configuration was already on the disk when the process started.
        recovered: bool,
    },
    /// The data directory has a configuration that doesn't include this server.
    NonMember(NonMember),
    /// The disk has failed.
    Failed(DiskFailure),
}

/// A first configuration that is being written to the disk.
#[derive(Debug)]
pub(crate) struct Adoption {
    pub(crate) configuration: Configuration,
    /// The connection on which the configuration arrived, or `None` on the server that formed the cluster.
    pub(crate) from: Option<LinkId>,
    pub(crate) formed_here: bool,
}

/// The state of a server whose configuration doesn't include it.
#[derive(Debug)]
pub(crate) struct NonMember {
    pub(crate) configuration: Configuration,
    pub(crate) notice: String,
    /// Whether this server used to be a member.
    pub(crate) was_removed: bool,
}

impl NonMember {
    /// Returns the state of a server that a committed configuration removed.
    pub(crate) fn removed(configuration: Configuration) -> Self {
        let index = configuration.index;
        let notice = format!(
            "removed from the cluster by configuration {index}: no vote. If you want this server to \
             rejoin, {REJOIN}; with TLS, also add it with `atomix member add`"
        );
        NonMember { configuration, notice, was_removed: true }
    }
}

/// The remaining state of a server whose disk failed. Such a server only reports its status and redirects
/// clients.
#[derive(Debug)]
pub(crate) struct DiskFailure {
    /// The status at the time of the failure, including the cause.
    pub(crate) status: Box<Status>,
    /// The configuration at the time of the failure.
    pub(crate) configuration: Option<Configuration>,
    /// The address of the likely leader, to which clients are redirected.
    pub(crate) leader: Option<Address>,
}

/// What this server knows of the members.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    /// The latest configuration that is known to be committed. Invariant: its index never decreases.
    pub(crate) committed: Option<Configuration>,
    /// The recently removed members, each with the time until which it may still connect.
    pub(crate) departed: BTreeMap<ServerId, (Member, LocalTime)>,
    /// The addresses of the members of the cluster that this server is asking to join.
    pub(crate) join_addresses: Vec<Address>,
    /// The members that respond at a different address than the configuration records, with that address.
    pub(crate) moved: BTreeMap<ServerId, Address>,
    /// The checks of members that advertise an address that isn't in the configuration yet.
    pub(crate) address_checks: BTreeMap<ServerId, AddressCheck>,
    pub(crate) former_address: FormerAddress,
    /// The addresses that this server learned from other empty servers while it was empty itself.
    pub(crate) discovered: BTreeSet<Address>,
    /// The members that have connected since this process started. Those that were started from seeds have a
    /// profile.
    pub(crate) profiles: BTreeMap<ServerId, Option<Profile>>,
    /// Whether each member's disk is persistent or ephemeral, as far as profiles have shown.
    pub(crate) disks: BTreeMap<ServerId, Disk>,
    /// The members that have an ephemeral disk, but not the `mixed-disks` setting.
    pub(crate) undeclared_ephemeral: BTreeSet<ServerId>,
    /// The latest process of each member that was started from seeds.
    pub(crate) processes: BTreeMap<ServerId, Process>,
    pub(crate) arrival: Arrival,
    /// The term and the time when this server was last keeping up with a leader. This is set only on a server
    /// that was started from seeds, and only after it first becomes ready.
    pub(crate) kept_up: Option<(Term, LocalTime)>,
    /// The time when this leader last told a joining server that the member list is full.
    pub(crate) last_full_rejection: Option<LocalTime>,
    /// Whether this server intends to keep running, to stop, or to leave permanently.
    pub(crate) intent: Intent,
    /// The leader that last sent this reserve member a configuration or a copy of the data, and when it did.
    pub(crate) configured_by: Option<(ServerId, LocalTime)>,
    pub(crate) standing: Standing,
    /// The addresses of the servers that recently rejected this one as a non-member (U4).
    pub(crate) witnesses: BTreeMap<Address, RejectionStreak>,
}

impl Roster {
    /// Returns the index of the committed configuration, or zero if there is none.
    pub(crate) fn committed_index(&self) -> Index {
        self.committed.as_ref().map_or(Index::ZERO, |committed| committed.index)
    }

    /// Returns whether a member with this data directory was removed recently. If so, its earlier requests to
    /// join are no longer valid.
    pub(crate) fn has_departed(&self, directory: Incarnation) -> bool {
        self.departed.values().any(|(member, _)| member.incarnation == directory)
    }

    /// Returns the former ID of a recently removed server that `change` would add again. That server's data
    /// directory keeps the former ID, so the server would never use a new one (I3).
    pub(crate) fn departed_with(&self, change: &Change) -> Option<ServerId> {
        let had = |member: &Member| change.add.iter().any(|new| new.incarnation == member.incarnation);
        self.departed.values().find(|(member, _)| had(member)).map(|(member, _)| member.id)
    }
}
