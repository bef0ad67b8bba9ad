//! The features that a cluster can enable, and the other named values that servers track in the same way as
//! the versions of resource types.
//!
//! A *level* is a named version number that is committed in the log. Each resource type has one, and so does
//! each *feature*, which is a change to how servers apply entries or to what snapshots contain. The leader
//! logs level 1 for a feature once all members offer it, and servers use the feature from that entry on (M3).
//! A server stops if the cluster enables a feature that isn't listed here (M2).

use alloc::string::String;

/// A released version of Atomix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release {
    /// The version number, such as `0.1.3`.
    pub version: &'static str,
    /// The feature level that this version sends in its handshake, which lets a server recognize older peers.
    pub handshake_level: u32,
}

const V0_1_0: Release = Release { version: "0.1.0", handshake_level: 1 };
const V0_1_1: Release = Release { version: "0.1.1", handshake_level: 3 };
const V0_1_2: Release = Release { version: "0.1.2", handshake_level: 5 };
const V0_1_3: Release = Release { version: "0.1.3", handshake_level: 6 };
const V0_1_4: Release = Release { version: "0.1.4", handshake_level: 7 };
const V0_1_5: Release = Release { version: "0.1.5", handshake_level: 8 };
const V0_1_6: Release = Release { version: "0.1.6", handshake_level: 9 };
const V0_2_0: Release = Release { version: "0.2.0", handshake_level: 10 };
const V0_3_0: Release = Release { version: "0.3.0", handshake_level: 11 };

impl Release {
    /// Returns the release that sends this feature level in its handshake.
    #[must_use]
    pub fn at_level(level: u32) -> Release {
        let newest_first = [V0_3_0, V0_2_0, V0_1_6, V0_1_5, V0_1_4, V0_1_3, V0_1_2, V0_1_1];
        newest_first.into_iter().find(|release| release.handshake_level <= level).unwrap_or(V0_1_0)
    }
}

/// Determines which servers announce support for a feature. A server that doesn't meet the condition can
/// still apply the feature, but has no use for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offer {
    /// Offered by any state machine that has resource types, because the session table implements the
    /// feature.
    Sessions,
    /// Offered by any resource registry that has resource types.
    Registry,
    /// Offered by a resource registry that has custom resource types.
    OwnKinds,
    /// Offered by a resource registry if one of its types automatically removes resources that were never
    /// written.
    UnwrittenKinds,
}

macro_rules! features {
    ($($(#[doc = $doc:literal])* $feature:ident: $name:literal, $since:ident, $offer:ident;)*) => {
        /// A replicated feature.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Feature {
            $($(#[doc = $doc])* $feature,)*
        }

        impl Feature {
            /// All features, in order of priority. If an application has so many resource types that a server
            /// can't announce every feature as well, the last features remain disabled.
            pub const ALL: &[Feature] = &[$(Feature::$feature),*];

            /// Returns the name that identifies the feature in the log and in messages between servers.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Feature::$feature => $name,)*
                }
            }

            /// Returns the feature with the given name, or `None` if this version doesn't know it.
            #[must_use]
            pub fn named(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Feature::$feature),)*
                    _ => None,
                }
            }

            /// Returns what the feature changes, which is the first paragraph of its documentation.
            #[must_use]
            pub fn description(self) -> String {
                let lines: &[&str] = match self {
                    $(Feature::$feature => &[$($doc),*],)*
                };
                lines.iter().take_while(|line| !line.is_empty()).copied().collect::<String>().trim().into()
            }

            /// Returns the release that introduced the feature.
            #[must_use]
            pub const fn since(self) -> Release {
                match self {
                    $(Feature::$feature => $since,)*
                }
            }

            /// Returns the condition under which a server offers the feature.
            #[must_use]
            pub const fn offer(self) -> Offer {
                match self {
                    $(Feature::$feature => Offer::$offer,)*
                }
            }
        }
    };
}

// Start the name of a new feature with its version, as in `(0.1.4 example)`. An older binary prints the name
// when it stops, which tells the operator which version to run instead.
//
// `atomix upgrade status` prints the first paragraph of each comment, so write it for operators, in plain
// text.
features! {
    /// Prevents versions older than 0.1.3 from using the cluster's data directories and snapshots, and from
    /// joining the cluster.
    ///
    /// See [`mark`](crate::mark).
    Mark: "(0.1.3 mark)", V0_1_3, Registry;
    /// Servers check the token of a fenced command against the lock itself.
    Fencing: "(fencing)", V0_1_2, Registry;
    /// A resource that was never written is removed when its last instance is closed.
    Unwritten: "(unwritten)", V0_1_2, UnwrittenKinds;
    /// Snapshots record the code revisions and versions of custom resource types.
    Releases: "(releases)", V0_1_2, OwnKinds;
    /// Servers compare their copies of custom resources.
    Digests: "(agreement)", V0_1_1, OwnKinds;
    /// An event that is too large for a frame closes only its stream, rather than ending the session.
    Oversize: "(oversize)", V0_1_2, OwnKinds;
    /// Sessions can buffer more events, and larger ones.
    EventRoom: "(event room)", V0_1_2, Registry;
    /// Operators can revoke locks and other grants, and end sessions.
    Revocations: "(revocations)", V0_1_2, Registry;
    /// Servers store descriptions of clients and the times of log entries.
    Clients: "(clients)", V0_1_2, Registry;
    /// Clients can run transactions.
    Transactions: "(transactions)", V0_1_2, Registry;
    /// Servers store a list of the most recent Raft leaderships.
    Leaderships: "(leaderships)", V0_1_1, Sessions;
    /// Commands can have an idempotency key.
    IdempotencyKeys: "(receipts)", V0_1_2, Registry;
    /// Each client gets a share of the space for idempotency records.
    IdempotencyShares: "(0.1.3 receipt shares)", V0_1_3, Registry;
    /// Task queues slow down failing workers, and keep explicitly configured settings. A transaction that
    /// completes a task can reuse that task's deduplication key and its share of the queue's capacity.
    TaskQueues: "(0.1.3 task queues)", V0_1_3, Registry;
    /// When a gateway opens a session on behalf of one of its callers, the cluster stores that session so
    /// that any gateway can serve the caller.
    Delegation: "(0.1.3 delegated sessions)", V0_1_3, Registry;
    /// Resources are notified at each new leader's first entry.
    LeaderChanges: "(0.1.3 leader changes)", V0_1_3, Registry;
    /// Locks and other grants aren't given to a gateway's caller that has stopped waiting. Also, repeated
    /// leader changes no longer keep extending the deadline of an unresponsive holder.
    ///
    /// In addition, a delegated session belongs to its client's name, if the client has one, and a
    /// transaction can complete a task that such a session holds.
    AbsentCallers: "(0.1.4 absent callers)", V0_1_4, Registry;
    /// A worker or shard owner only counts as faulty if the same work succeeded elsewhere.
    ///
    /// In addition, a rerun replaces the value of a waiting task, and an interruption uses up the attempt of
    /// a task that only has one.
    Evidence: "(0.1.4 evidence)", V0_1_4, Registry;
    /// An etcd transaction can have more than 128 steps in a branch.
    EtcdSteps: "(0.1.4 etcd steps)", V0_1_4, Registry;
    /// If a task has only failed on one worker, its last attempt waits for a different worker.
    LastAttempts: "(0.1.5 last attempts)", V0_1_5, Registry;
    /// An application instance that keeps failing holds at most one share of the shards, even if it joins
    /// under several names.
    OneShare: "(0.1.5 one share)", V0_1_5, Registry;
    /// A task's fencing token is always odd if it is above 2^53. A JSON parser that rounds such a token
    /// produces an even number, so the result can't be mistaken for another task's token.
    OddTokens: "(0.1.5 odd tokens)", V0_1_5, Registry;
    /// A task's last attempt waits for a busy worker only if the worker that would otherwise get it keeps
    /// failing. The wait also has a time limit.
    BoundedWaits: "(0.1.6 bounded waits)", V0_1_6, Registry;
    /// A shard that is running without failures is never moved to a member that would end up with more than
    /// an even share of the shards.
    EvenShares: "(0.1.6 even shares)", V0_1_6, Registry;
    /// The leader may enable the default memory quota, which it does as soon as the state is below that quota.
    DefaultQuota: "(0.2.0 default quota)", V0_2_0, Registry;
    /// A new cluster or an import can make IDs and fencing tokens skip ahead, so that they don't repeat those
    /// of another cluster.
    ///
    /// See [`skip`](crate::skip).
    Skips: "(0.2.0 skips)", V0_2_0, Registry;
    /// A custom command that returns an error is rolled back.
    Rollback: "(0.2.0 rollback)", V0_2_0, Registry;
    /// A request for a lock, permits or leadership that a gateway's caller already holds is only a retry if it
    /// has the same idempotency key.
    AlreadyHeld: "(0.2.0 already held)", V0_2_0, Registry;
    /// A task's last attempt waits with a backoff, and never for a worker that is stopping. A rerun keeps the
    /// earlier due time and the higher priority. A worker is told how long its task waited.
    TaskControl: "(0.2.0 task control)", V0_2_0, Registry;
    /// Shards are assigned by rules that bound piles, starvation and the damage of a crash loop.
    ShardBounds: "(0.2.0 shard bounds)", V0_2_0, Registry;
    /// A message bus publishes a registration even if it is unchanged, so that its client can wait until the
    /// other clients have it.
    BusRepeats: "(0.2.0 bus repeats)", V0_2_0, Registry;
    /// A rate limiter keeps a bucket for each key and period, and a higher limit applies to waiting calls.
    RateLimits: "(0.3.0 rate limits)", V0_3_0, Registry;
    /// An import can raise IDs and fencing tokens above those of a cluster that was restored from a backup.
    FarSkips: "(0.3.0 far skips)", V0_3_0, Registry;
    /// Revoking one shard doesn't affect the other shards of its owner.
    SingleRevocations: "(0.3.0 single revocations)", V0_3_0, Registry;
    /// HTTP callers can retry any number of writes safely, and large stored responses don't block new writes.
    NumberedWrites: "(0.3.0 numbered writes)", V0_3_0, Registry;
    /// A worker that receives a task suspected of crashing workers gets no other task for a while.
    ///
    /// A queue also keeps an alarm that is due but hasn't fired yet.
    Quarantine: "(0.3.0 quarantine)", V0_3_0, Registry;
    /// HTTP holders learn of a loss right away, and an aborted task blocks its group until its worker confirms.
    LossNotices: "(0.3.0 loss notices)", V0_3_0, Registry;
    /// HTTP callers can own shards.
    HttpShards: "(0.3.0 http shards)", V0_3_0, Registry;
}

/// Returns the oldest release that supports every feature for which `is_on` returns `true`, or `None` if
/// there are no such features.
pub fn needed_release(is_on: impl Fn(&str) -> bool) -> Option<Release> {
    let used = Feature::ALL.iter().filter(|feature| is_on(feature.name()));
    used.map(|feature| feature.since()).max_by_key(|release| release.handshake_level)
}

/// Returns `true` if `name` has the form of a feature name, even if this version doesn't know the feature.
#[must_use]
pub fn is_feature(name: &str) -> bool {
    name.starts_with('(') && name.find(')') == Some(name.len() - 1)
}

/// A piece of information that servers store alongside the versions of features and resource types. Every
/// version of Atomix preserves these records, even if it doesn't understand them.
///
/// The name of such a level consists of a prefix for the type of record, followed by the record's text.
/// Unlike an unknown feature, an unknown record doesn't stop a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Record {
    /// The address of a former member (A6).
    Retired,
    /// An upgrade hold (M12).
    Hold,
    /// A data directory whose member was removed by an operator.
    Removed,
    /// The time of the last backup.
    Backup,
    /// The waiting period after a restore (S13).
    Wait,
    /// The fact that the default memory quota is enabled. In an announcement, the sender's default quota.
    Quota,
    /// The last day on which the cluster had a member with an ephemeral disk (U9).
    Ephemeral,
    /// A [skip](crate::skip) in the numbers of log entries (L33).
    Skip,
}

impl Record {
    // Logs store these prefixes and other versions match on them, so never reword them.
    const fn prefix(self) -> &'static str {
        match self {
            Record::Retired => "(retired) ",
            Record::Hold => "(hold) ",
            Record::Removed => "(removed) ",
            Record::Backup => "(backup) ",
            Record::Wait => "(wait) ",
            Record::Quota => "(quota) ",
            Record::Ephemeral => "(ephemeral) ",
            Record::Skip => "(skip) ",
        }
    }

    /// Encodes `text` as a record of this type, and returns the name to store the record under.
    #[must_use]
    pub fn name(self, text: &str) -> String {
        [self.prefix(), text].concat()
    }

    /// Extracts a record's text from its stored name. Returns `None` if `name` isn't a record of this type.
    #[must_use]
    pub fn text_of(self, name: &str) -> Option<&str> {
        name.strip_prefix(self.prefix())
    }
}

/// Returns `true` if `name` has the form of a [`Record`], even if this version doesn't know that type of
/// record.
#[must_use]
pub fn is_record(name: &str) -> bool {
    name.starts_with('(') && name.contains(") ")
}

/// A name that a server lists among its features in order to send its peers 16 bits of its executable's hash.
/// This value is never written to the log.
pub const PROGRAM: &str = "(program)";
/// A name that a server lists among its features if it has seen a peer with a different executable since it
/// started. This value is never written to the log.
pub const UPGRADE: &str = "(upgrade)";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handshake;

    #[test]
    fn the_present_feature_level_has_a_release() {
        assert_eq!(Release::at_level(handshake::FEATURE_LEVEL).handshake_level, handshake::FEATURE_LEVEL);
    }

    #[test]
    fn records_keep_their_released_prefixes() {
        let names = [Record::Retired, Record::Hold, Record::Removed, Record::Backup].map(|it| it.name("x"));
        assert_eq!(names, ["(retired) x", "(hold) x", "(removed) x", "(backup) x"]);
        let names = [Record::Wait, Record::Quota, Record::Ephemeral].map(|it| it.name("x"));
        assert_eq!(names, ["(wait) x", "(quota) x", "(ephemeral) x"]);
    }

    #[test]
    fn features_and_records_are_told_apart_by_their_names() {
        for feature in Feature::ALL {
            assert_eq!(Feature::named(feature.name()), Some(*feature));
            assert!(is_feature(feature.name()) && !is_record(feature.name()));
            assert!(feature.since().handshake_level <= handshake::FEATURE_LEVEL);
            let description = feature.description();
            assert!(description.ends_with('.') && !description.contains(['[', '`']), "{description}");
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
