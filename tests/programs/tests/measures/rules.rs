//! Restricts servers to the feature versions of an older release, so that they apply log entries the way that
//! release did.

use atomix::resource::{Feature, Registry};

#[derive(Clone, Copy)]
pub(super) enum Rules {
    V0_1_2,
    V0_1_3,
    V0_1_4,
    Present,
}

impl Rules {
    /// Returns the rules for the checks of promises: the present ones, unless the variable `RULES` names a release.
    pub(super) fn chosen() -> Self {
        match std::env::var("RULES").as_deref() {
            Ok("0.1.3") => Rules::V0_1_3,
            Ok("0.1.4") => Rules::V0_1_4,
            Ok(other) => panic!("RULES is {other}, but must be 0.1.3 or 0.1.4"),
            Err(_) => Rules::Present,
        }
    }

    /// Removes the later features and operations. Features alone are not enough, because the suspensions of 0.1.3
    /// came with operations of shards. Queues always have the operations of 0.1.3, because clients need them.
    pub(super) fn restrict(self, registry: Registry) -> Registry {
        let (feature, registry) = match self {
            Rules::V0_1_2 => (Feature::Transactions, registry.as_of("std/queue", 44).as_of("std/shards", 14)),
            Rules::V0_1_3 => (Feature::TaskQueues, registry.as_of("std/queue", 44).as_of("std/shards", 18)),
            Rules::V0_1_4 => (Feature::Evidence, registry.as_of("std/queue", 46)),
            Rules::Present => return registry,
        };
        let release = feature.since();
        let later =
            Feature::ALL.iter().filter(|feature| feature.since().handshake_level > release.handshake_level);
        later.fold(registry, |registry, feature| registry.as_of(feature.name(), 0))
    }
}
