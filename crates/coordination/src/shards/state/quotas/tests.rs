//! Tests of quotas for loads that can't be produced by joins alone.

use atomix_resource::Index;

use super::*;

/// A deployment or an unhealthy member can leave the remainder with a member of a high rank.
#[test]
fn l21_a_lower_rank_takes_no_shard_from_an_even_division() {
    let load = |member, shards| Load {
        member: Index(member),
        shards,
        is_absent: false,
        is_new: member == 3,
        rank: Some(member),
        ..Load::default()
    };
    let mut quotas = quotas(7, vec![load(0, 1), load(1, 3), load(2, 3), load(3, 0)], false);
    quotas.sort_unstable();
    assert_eq!(quotas[0], (Index(0), 1), "a shard moves to a member that is not new");
}
