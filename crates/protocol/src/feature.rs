//! The table of replicated features, and the names of all levels that are no kinds of resources.
//!
//! A feature changes what replicas do with an entry, or what a snapshot holds. It has a level like a kind: the
//! leader logs level 1 once all members offer it, and replicas use the feature from that entry on (M3). A
//! binary stops at a committed feature that this table lacks (M2).

use alloc::string::String;

use crate::handshake;

/// A version of Atomix that has added features.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release {
    /// Its number.
    pub version: &'static str,
    /// Its level in the handshake, by which a server recognises peers that are older.
    pub handshake_level: u32,
}

const V0_1_1: Release = Release { version: "0.1.1", handshake_level: handshake::ACCESS };
const V0_1_2: Release = Release { version: "0.1.2", handshake_level: handshake::OPERATORS };
const V0_1_3: Release = Release { version: "0.1.3", handshake_level: handshake::UPGRADES };
const V0_1_4: Release = Release { version: "0.1.4", handshake_level: handshake::ABSENT_CALLERS };
const V0_1_5: Release = Release { version: "0.1.5", handshake_level: handshake::LAST_ATTEMPTS };
const V0_1_6: Release = Release { version: "0.1.6", handshake_level: handshake::BOUNDED_WAITS };

/// Which programs offer a feature. The others can apply it, but have no use for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offer {
    /// Each state machine with kinds, because the session table implements the feature.
    Sessions,
    /// Each registry with kinds.
    Registry,
    /// A registry with kinds of the program's own.
    OwnKinds,
    /// A registry with kinds whose unwritten resources are removed.
    UnwrittenKinds,
}

macro_rules! features {
    ($($(#[$doc:meta])* $feature:ident: $name:literal, $since:ident, $offer:ident;)*) => {
        /// A replicated feature.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Feature {
            $($(#[$doc])* $feature,)*
        }

        impl Feature {
            /// All features. If a program has too many kinds to announce all, the last ones stay off.
            pub const ALL: &[Feature] = &[$(Feature::$feature),*];

            /// Returns the name of its level.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Feature::$feature => $name,)*
                }
            }

            /// Returns the feature whose level has this name.
            #[must_use]
            pub fn named(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Feature::$feature),)*
                    _ => None,
                }
            }

            /// Returns the first release that has it.
            #[must_use]
            pub const fn since(self) -> Release {
                match self {
                    $(Feature::$feature => $since,)*
                }
            }

            /// Returns which programs offer it.
            #[must_use]
            pub const fn offer(self) -> Offer {
                match self {
                    $(Feature::$feature => Offer::$offer,)*
                }
            }
        }
    };
}

// The name of a new feature begins with its version, as in `(0.1.4 example)`. An earlier binary prints the
// name when it stops, and the operator learns which version to start.
features! {
    /// Storages, snapshots and servers refuse versions before 0.1.3: see [`mark`](crate::mark).
    Mark: "(0.1.3 mark)", V0_1_3, Registry;
    /// Fenced commands ask the lock.
    Fencing: "(fencing)", V0_1_2, Registry;
    /// A resource that was never written goes with its last instance.
    Unwritten: "(unwritten)", V0_1_2, UnwrittenKinds;
    /// A snapshot names the releases of a program's own kinds.
    Releases: "(releases)", V0_1_2, OwnKinds;
    /// Servers compare their copies of a program's own resources.
    Digests: "(agreement)", V0_1_1, OwnKinds;
    /// An event that fits no frame ends only its stream.
    Oversize: "(oversize)", V0_1_2, OwnKinds;
    /// Sessions have more room for events.
    EventRoom: "(event room)", V0_1_2, Registry;
    /// Operators revoke grants and end sessions.
    Revocations: "(revocations)", V0_1_2, Registry;
    /// Replicas keep descriptions of clients, and the times of entries.
    Clients: "(clients)", V0_1_2, Registry;
    /// Transactions.
    Transactions: "(transactions)", V0_1_2, Registry;
    /// Replicas keep the list of recent leaderships.
    Leaderships: "(leaderships)", V0_1_1, Sessions;
    /// Commands with an idempotency key.
    Receipts: "(receipts)", V0_1_2, Registry;
    /// Each client has a share of the room for receipts.
    ReceiptShares: "(0.1.3 receipt shares)", V0_1_3, Registry;
    /// Task queues slow failing workers down, and keep configured settings. A transaction that completes a task
    /// can use its key and its place.
    TaskQueues: "(0.1.3 task queues)", V0_1_3, Registry;
    /// The cluster keeps the sessions of a gateway's callers, and any gateway serves them.
    Delegation: "(0.1.3 delegated sessions)", V0_1_3, Registry;
    /// Resources learn of each new leader in its first entry.
    LeaderChanges: "(0.1.3 leader changes)", V0_1_3, Registry;
    /// A grant passes over a gateway's caller that has stopped waiting, and a silent holder is protected once.
    /// A delegated session belongs to its client's name, if it has one, and a transaction can complete its task.
    AbsentCallers: "(0.1.4 absent callers)", V0_1_4, Registry;
    /// A worker or a shard's owner counts as faulty only if the same work has succeeded elsewhere.
    /// A rerun replaces the value of a waiting task, and an interruption uses up a task's single attempt.
    Evidence: "(0.1.4 evidence)", V0_1_4, Registry;
    /// A transaction of etcd's API may have more than 128 steps in a branch.
    EtcdSteps: "(0.1.4 etcd steps)", V0_1_4, Registry;
    /// The last attempt of a task that has failed only at one worker waits for another worker.
    LastAttempts: "(0.1.5 last attempts)", V0_1_5, Registry;
    /// An instance that keeps failing holds at most one share of the shards, under all its names together.
    OneShare: "(0.1.5 one share)", V0_1_5, Registry;
    /// Tokens above 2^53 are odd, so a token that a JSON parser has rounded never equals another token.
    OddTokens: "(0.1.5 odd tokens)", V0_1_5, Registry;
    /// Only a worker that keeps failing leaves a task's last attempt to a busy worker, and that wait is limited.
    BoundedWaits: "(0.1.6 bounded waits)", V0_1_6, Registry;
    /// A shard that its owner serves without failures never moves to a member that would then have more than an
    /// even share.
    EvenShares: "(0.1.6 even shares)", V0_1_6, Registry;
}

/// Returns the earliest release that has all features for which `is_on` holds. `None` without such features.
pub fn needed_release(is_on: impl Fn(&str) -> bool) -> Option<Release> {
    let used = Feature::ALL.iter().filter(|feature| is_on(feature.name()));
    used.map(|feature| feature.since()).max_by_key(|release| release.handshake_level)
}

/// Returns whether a level is that of a feature, known or not.
#[must_use]
pub fn is_feature(name: &str) -> bool {
    name.starts_with('(') && name.find(')') == Some(name.len() - 1)
}

/// Facts that servers keep among the levels, because all releases store these without reading them. The name
/// of such a level is a prefix and a text. No binary needs to know them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Record {
    /// An address that has left the cluster.
    Retired,
    /// A hold of an upgrade.
    Hold,
    /// A data directory whose member an operator has removed.
    Removed,
    /// The time of the last backup.
    Backup,
}

impl Record {
    // Logs store these prefixes and other versions match on them, so never reword them.
    const fn prefix(self) -> &'static str {
        match self {
            Record::Retired => "(retired) ",
            Record::Hold => "(hold) ",
            Record::Removed => "(removed) ",
            Record::Backup => "(backup) ",
        }
    }

    /// Returns the name of the level with this text.
    #[must_use]
    pub fn name(self, text: &str) -> String {
        [self.prefix(), text].concat()
    }

    /// Returns the text of a level, if it is such a record.
    #[must_use]
    pub fn text_of(self, name: &str) -> Option<&str> {
        name.strip_prefix(self.prefix())
    }
}

/// Returns whether a level is a [`Record`], known or not.
#[must_use]
pub fn is_record(name: &str) -> bool {
    name.starts_with('(') && name.contains(") ")
}

/// Name under which a server announces 16 bits of the hash of its executable. It is never logged.
pub const PROGRAM: &str = "(program)";
/// Name under which a server announces that it has met another program since its start. It is never logged.
pub const UPGRADE: &str = "(upgrade)";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_keep_their_released_prefixes() {
        let names = [Record::Retired, Record::Hold, Record::Removed, Record::Backup].map(|it| it.name("x"));
        assert_eq!(names, ["(retired) x", "(hold) x", "(removed) x", "(backup) x"]);
    }

    #[test]
    fn features_and_records_are_told_apart_by_their_names() {
        for feature in Feature::ALL {
            assert_eq!(Feature::named(feature.name()), Some(*feature));
            assert!(is_feature(feature.name()) && !is_record(feature.name()));
            assert!(feature.since().handshake_level <= handshake::FEATURE_LEVEL);
        }
        assert!(is_feature("(0.2.0 example)") && !is_record("(0.2.0 example)"));
        for name in [Record::Retired.name("a:1"), Record::Hold.name("(1)"), "(later) 1".into()] {
            assert!(is_record(&name) && !is_feature(&name), "{name}");
        }
        for name in ["std/map", "shop/hall (revision)", ""] {
            assert!(!is_record(name) && !is_feature(name), "{name}");
        }
    }
}
