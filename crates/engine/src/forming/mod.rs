//! From a data directory to a member: forming a cluster, joining one, and checking that the directory belongs
//! to it.

pub(crate) mod bootstrap;
mod callers;
mod check;
pub(crate) mod discovery;
pub(crate) mod joining;
mod restored;
pub(crate) mod successors;
pub(crate) mod twins;

use core::time::Duration;
use std::collections::BTreeMap;

use atomix_protocol::{Address, ClusterId, Index, LocalTime, ServerId};

/// Time after which a message about forming or joining a cluster is sent again.
pub(crate) const REPEAT: Duration = Duration::from_millis(500);

/// How far this server is with the servers that it was started with.
#[derive(Debug, Default)]
pub(crate) struct Forming {
    /// The newest configuration of their cluster that did not name this server.
    absent_from: Index,
    /// The cluster that has removed this server, if it now joins again.
    pub(crate) former_cluster: Option<ClusterId>,
    /// A cluster of this server's name that has dialled it, or one that it has met under an earlier identity.
    met_cluster: Option<ClusterId>,
    /// A cluster that has lately dialled this empty server, and until when that counts.
    caller: Option<(ClusterId, LocalTime)>,
    /// When to send the next join request.
    next_join: Option<LocalTime>,
    /// Until when the listed servers may report their cluster. Set if the list names servers that the
    /// configuration does not.
    check_until: Option<LocalTime>,
    /// Whether other members have taken part with this process under a leader. Then the directory is in its
    /// own cluster.
    is_confirmed: bool,
    /// Index of the configuration that a restore wrote, if it was the newest durable one at the start.
    restored_at: Option<Index>,
    /// Whether this restored server waits for all listed servers before it leads for the first time.
    awaits_listed: bool,
    /// The empty servers that have asked this empty one, and when each has last done so.
    requesters: BTreeMap<Address, LocalTime>,
    /// When this empty server has last looked at all answers.
    discovered_at: LocalTime,
    /// The last leader whose list of members was too full for this server, and when it said so.
    full_list: Option<(ServerId, LocalTime)>,
}

impl Forming {
    /// Returns whether this member still asks for a higher role.
    pub(crate) fn is_joining(&self) -> bool {
        self.next_join.is_some()
    }

    pub(crate) fn stop_joining(&mut self) {
        self.next_join = None;
    }

    pub(crate) fn next_deadline(&self) -> Option<LocalTime> {
        self.check_until.into_iter().chain(self.next_join).chain(self.caller.map(|(_, until)| until)).min()
    }
}
