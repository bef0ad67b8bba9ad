//! Lists the resource types, requests and gateways that a release's clients can use.

use clap::ValueEnum;

use crate::task::Result;

/// A kind of resource, of request or of gateway. The file `kinds` of a release lists those that it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Kind {
    Map,
    Lock,
    Set,
    Multimap,
    Value,
    Long,
    Ids,
    Queue,
    Tasks,
    Topic,
    Journal,
    SharedLock,
    Semaphore,
    Election,
    Group,
    Barrier,
    Latch,
    RateLimiter,
    Transaction,
    Shards,
    Schedule,
    Revocation,
    Http,
    Etcd,
}

impl Kind {
    /// Reads a list with one name on each line.
    pub(super) fn parse_list(list: &str) -> Result<Vec<Kind>> {
        list.lines().map(|name| Ok(Kind::from_str(name, false)?)).collect()
    }

    /// Returns the list of all kinds of this tree.
    pub(super) fn list_all() -> String {
        let names = Kind::value_variants().iter().filter_map(Kind::to_possible_value);
        names.map(|name| format!("{}\n", name.get_name())).collect()
    }
}
