//! Turns a starting server into a cluster member.
//!
//! A server with an empty data directory, called an *empty server*, either forms a new cluster or joins an
//! existing one. A server that has data checks that its directory belongs to the right cluster. Both rely on
//! the *listed servers*, which are the addresses in the `bootstrap` and `join` options. For a server that
//! starts from seeds, `join` holds the seeds.

pub(crate) mod bootstrap;
mod callers;
mod check;
pub(crate) mod discovery;
pub(crate) mod in_memory;
pub(crate) mod joining;
pub(crate) mod restored;
pub(crate) mod successors;
pub(crate) mod twins;

use core::time::Duration;
use std::collections::BTreeMap;

use atomix_protocol::{Address, ClusterId, Index, LocalTime, ServerId};

/// The interval at which requests to form or join a cluster are resent.
pub(crate) const REPEAT: Duration = Duration::from_millis(500);

/// This server's progress in forming, joining or checking its cluster.
#[derive(Debug, Default)]
pub(crate) struct Forming {
    /// The index of the newest configuration that this server has seen from the cluster it wants to join, and
    /// that didn't include this server.
    absent_from: Index,
    /// The cluster that removed this server, if the server is now rejoining.
    pub(crate) former_cluster: Option<ClusterId>,
    /// A cluster that is known to exist, which means that this server must not form a new one. Either a
    /// member with the same cluster name dialed this server, or this server found the cluster before it took
    /// a new identity.
    met_cluster: Option<ClusterId>,
    /// The cluster of a seed whose version is too old. This server can't join it, and must not form a new one.
    old_cluster: Option<ClusterId>,
    /// A cluster whose member recently dialed this empty server, and the time until which that keeps this
    /// server from forming a new cluster.
    caller: Option<(ClusterId, LocalTime)>,
    /// The time to send the next join request.
    next_join: Option<LocalTime>,
    /// The deadline for the listed servers to report which cluster they belong to. `None` unless that check
    /// is in progress.
    check_until: Option<LocalTime>,
    /// Whether this process has worked with other members under a leader, which proves that its data
    /// directory is in the right cluster.
    is_confirmed: bool,
    /// The index of the configuration that a restore wrote, if that was the latest one on disk at startup.
    restored_at: Option<Index>,
    /// Whether this restored server is waiting for all listed servers before it becomes the leader for the
    /// first time.
    awaits_listed: bool,
    /// The servers that sent this empty server a discovery request, and when each last did so.
    requesters: BTreeMap<Address, LocalTime>,
    /// The time when this empty server last evaluated all discovery responses.
    discovered_at: LocalTime,
    /// The last leader that turned this server away because the member list was full, and when it did so.
    full_list: Option<(ServerId, LocalTime)>,
    /// When a leader last turned this server away because every member has a persistent disk.
    all_persistent_at: Option<LocalTime>,
}

impl Forming {
    /// Returns whether this member is still requesting a promotion.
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
