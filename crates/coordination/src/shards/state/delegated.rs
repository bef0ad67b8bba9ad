//! Describes memberships and shards to the delegated sessions that hold them for HTTP callers (L31).
//!
//! Such a session opens a separate instance for its `Join` and for each `Claim`. It ignores the contents of
//! events, and reads the state instead.

use atomix_resource::delegation::{Commands, Held, Holdable, Standing};
use atomix_resource::{Bytes, Caller, Operation};
use serde::Serialize;

use super::Shards;
use crate::shards::op::{Claim, Fail, HeldShard, JoinWith, Leave, Offers, Release};

/// The maximum number of shards in one list of offers. A gateway claims them before it asks for more.
const MAX_OFFERS: usize = 256;

fn encoded(value: &impl Serialize) -> Bytes {
    postcard::to_allocvec(value).expect("shards and their counts can be encoded").into()
}

impl Shards {
    pub(super) const HOLDABLE: Holdable<Self> = Holdable {
        standing: Self::standing,
        commands: Commands {
            requests: &[JoinWith::NUMBER, Claim::NUMBER],
            changes: &[Fail::NUMBER],
            endings: &[Leave::NUMBER, Release::NUMBER],
        },
    };

    /// Returns the status of a `Join` or a `Claim`. A standby counts as holding its membership.
    fn standing(&self, request: Caller) -> Standing {
        if self.processes.get(&request).is_some_and(|process| !process.has_left) {
            return if self.is_deleting { Standing::Revoked } else { Standing::Held(Held::default()) };
        }
        let Some(shard) = self.claims.get(&request) else { return Standing::Gone };
        let Some(grant) = self.grants.get(shard) else { return Standing::Gone };
        if grant.is_revoked {
            return Standing::Revoked;
        }
        let held =
            HeldShard { shard: shard.clone(), count: self.granted_count, is_recalled: grant.is_recalled };
        Standing::Held(Held { token: Some(grant.token), details: encoded(&held), ..Held::default() })
    }

    /// Returns the encoded [`Offers`] of a process.
    pub(super) fn offers(&self, process: Caller) -> Bytes {
        let is_offered = |shard: &&_| {
            !self.grants.contains_key(*shard)
                && self.intended_holder(shard).is_some_and(|(_, intended)| intended == process)
        };
        encoded(&Offers {
            is_active: self.members.values().any(|member| member.process == Some(process)),
            shards: self.slots.keys().filter(is_offered).take(MAX_OFFERS).cloned().collect(),
        })
    }
}
