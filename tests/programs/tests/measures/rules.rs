//! Servers that offer only the levels of an earlier release. They apply entries as that release does.

use atomix::resource::{Feature, Registry};

#[derive(Clone, Copy)]
pub(super) enum Rules {
    V0_1_2,
    V0_1_3,
    Present,
}

impl Rules {
    /// Removes the later features and operations. Features alone are not enough, because the suspensions of 0.1.3
    /// came with operations of shards.
    pub(super) fn restrict(self, registry: Registry) -> Registry {
        let (release, queue, shards) = match self {
            Rules::V0_1_2 => (Feature::Transactions.since(), 31, 14),
            Rules::V0_1_3 => (Feature::TaskQueues.since(), 44, 18),
            Rules::Present => return registry,
        };
        let registry = registry.as_of("std/queue", queue).as_of("std/shards", shards);
        let later =
            Feature::ALL.iter().filter(|feature| feature.since().handshake_level > release.handshake_level);
        later.fold(registry, |registry, feature| registry.as_of(feature.name(), 0))
    }
}
