//! What this server is in its cluster, and what it knows of the members beside the configuration that
//! consensus uses.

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

/// How far this server is on its way from an empty directory to a member of a cluster.
#[derive(Debug)]
pub(crate) enum Membership {
    /// The directory's incarnation is being written. The server talks to no other one until that is durable.
    Fresh,
    /// The directory has an incarnation and no configuration.
    Empty {
        /// The cluster of the listed servers, if they have one. This server is not in it.
        outside_of: Option<ClusterId>,
    },
    /// A first configuration that names this directory is being written.
    Adopting(Adoption),
    /// The server takes part in consensus.
    Member {
        /// Whether the configuration was on the disk when the process started.
        recovered: bool,
    },
    /// The directory has a configuration that does not name it.
    NonMember(NonMember),
    /// The disk has failed.
    Failed(DiskFailure),
}

/// A configuration on its way to the disk.
#[derive(Debug)]
pub(crate) struct Adoption {
    pub(crate) configuration: Configuration,
    /// The link on which it came. `None` at the server that formed the cluster.
    pub(crate) from: Option<LinkId>,
    pub(crate) formed_here: bool,
}

/// Why a server with a configuration has no vote.
#[derive(Debug)]
pub(crate) struct NonMember {
    pub(crate) configuration: Configuration,
    pub(crate) notice: String,
    /// Whether it was a member before.
    pub(crate) was_removed: bool,
}

impl NonMember {
    /// Of a server that a committed configuration no longer names.
    pub(crate) fn removed(configuration: Configuration) -> Self {
        let index = configuration.index;
        let notice = format!(
            "removed from the cluster by configuration {index}: no vote. If you want it back, {REJOIN}; with TLS, also add it with `atomix member add`"
        );
        NonMember { configuration, notice, was_removed: true }
    }
}

/// What remains of a server whose disk has failed. It only answers status requests.
#[derive(Debug)]
pub(crate) struct DiskFailure {
    /// The status at the time of the failure, with its cause.
    pub(crate) status: Box<Status>,
    /// The configuration in use at that time.
    pub(crate) configuration: Option<Configuration>,
    /// Address of the probable leader, for clients.
    pub(crate) leader: Option<Address>,
}

/// What this server knows of the members.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    /// The latest configuration known to be committed. Invariant: its index never goes back.
    pub(crate) committed: Option<Configuration>,
    /// Members removed lately, and until when they may still connect.
    pub(crate) departed: BTreeMap<ServerId, (Member, LocalTime)>,
    /// Addresses of the members of the cluster that this server asks to join.
    pub(crate) join_addresses: Vec<Address>,
    /// Members that answer at another address than the configuration names.
    pub(crate) moved: BTreeMap<ServerId, Address>,
    /// The checks of members that advertise an address that isn't in the configuration yet.
    pub(crate) address_checks: BTreeMap<ServerId, AddressCheck>,
    pub(crate) former_address: FormerAddress,
    /// Addresses that this empty server has learned from other empty ones.
    pub(crate) discovered: BTreeSet<Address>,
    /// The members that have connected since this server started, with their profiles if they have started from
    /// seeds.
    pub(crate) profiles: BTreeMap<ServerId, Option<Profile>>,
    /// The kinds of the members' disks, as far as profiles have shown them.
    pub(crate) disks: BTreeMap<ServerId, Disk>,
    /// The latest process of each member that has started from seeds.
    pub(crate) processes: BTreeMap<ServerId, Process>,
    pub(crate) arrival: Arrival,
    /// When this server has last kept up with a leader, if it has started from seeds and has been ready.
    pub(crate) kept_up: Option<(Term, LocalTime)>,
    /// When this leader has last told a server that the list of members is full.
    pub(crate) last_full_rejection: Option<LocalTime>,
    /// What this server is about to do.
    pub(crate) intent: Intent,
    /// The last leader that has sent this reserve member the configuration, and when it did.
    pub(crate) configured_by: Option<(ServerId, LocalTime)>,
    pub(crate) standing: Standing,
    /// The addresses whose servers have lately refused this one as a member.
    pub(crate) witnesses: BTreeMap<Address, RejectionStreak>,
}

impl Roster {
    /// Returns the index of the committed configuration, or zero without one.
    pub(crate) fn committed_index(&self) -> Index {
        self.committed.as_ref().map_or(Index::ZERO, |committed| committed.index)
    }

    /// Returns whether a member with that directory was removed lately. Its earlier join requests are void.
    pub(crate) fn has_departed(&self, directory: Incarnation) -> bool {
        self.departed.values().any(|(member, _)| member.incarnation == directory)
    }

    /// Returns the earlier id of a server that a change would add again. Its directory keeps that id, so the
    /// server would never use a new one.
    pub(crate) fn departed_with(&self, change: &Change) -> Option<ServerId> {
        let had = |member: &Member| change.add.iter().any(|new| new.incarnation == member.incarnation);
        self.departed.values().find(|(member, _)| had(member)).map(|(member, _)| member.id)
    }
}
