//! Several releases of a custom rate limiter resource. The newer ones also count rejections and time windows.

use std::cell::RefCell;
use std::collections::BTreeMap;

use atomix::Index;

thread_local! {
    /// The revision and the state with which each entry was first applied.
    static APPLIED: RefCell<BTreeMap<Index, (u16, [u64; 3])>> = RefCell::default();
}

/// Checks that all servers apply an entry alike, also after a restart, and when they repeat it after a panic.
pub(super) fn witness(index: Index, revision: u16, state: [u64; 3]) {
    let first = APPLIED.with_borrow_mut(|applied| *applied.entry(index).or_insert((revision, state)));
    assert_eq!((revision, state), first, "a copy differs at entry {index}");
}

pub(super) mod first {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use atomix::resource::prelude::*;
    use serde::{Deserialize, Serialize};

    #[derive(Clone, Default, Serialize, Deserialize)]
    pub(crate) struct Limiter {
        users: BTreeMap<u32, User>,
        is_timed: bool,
    }

    #[derive(Clone, Default, Serialize, Deserialize)]
    struct User {
        taken: u64,
    }

    #[resource(kind = "test/limiter", handle = pub(crate) DistributedLimiter)]
    impl Limiter {
        #[command(1)]
        fn take(&mut self, cx: &mut CommandContext<'_>, user: u32) -> bool {
            if !std::mem::replace(&mut self.is_timed, true) {
                cx.set_timer_after(Duration::from_secs(1));
            }
            let user = self.users.entry(user).or_default();
            let is_allowed = user.taken < 2;
            user.taken += u64::from(is_allowed);
            super::witness(cx.index(), cx.revision(), [user.taken, 0, 0]);
            is_allowed
        }

        #[timer_fired]
        fn begin_window(&mut self, _: &mut Context<'_>, _: TimerId) {
            self.is_timed = false;
            self.users.values_mut().for_each(|user| user.taken = 0);
        }
    }
}

/// The second release. `$since` is the revision from which it counts.
macro_rules! counting {
    ($name:ident, $revision:literal, $since:literal) => {
        pub(super) mod $name {
            use std::collections::BTreeMap;
            use std::time::Duration;

            use atomix::resource::prelude::*;
            use serde::{Deserialize, Serialize};

            #[derive(Clone, Default, Serialize, Deserialize)]
            pub(crate) struct Limiter {
                users: BTreeMap<u32, User>,
                is_timed: bool,
                #[serde(default)]
                windows: u64,
            }

            #[derive(Clone, Default, Serialize, Deserialize)]
            struct User {
                taken: u64,
                #[serde(default)]
                refused: u64,
            }

            #[resource(kind = "test/limiter", handle = pub(crate) DistributedLimiter, revision = $revision)]
            impl Limiter {
                #[command(1)]
                fn take(&mut self, cx: &mut CommandContext<'_>, user: u32) -> bool {
                    if !std::mem::replace(&mut self.is_timed, true) {
                        cx.set_timer_after(Duration::from_secs(1));
                    }
                    let user = self.users.entry(user).or_default();
                    let is_allowed = user.taken < 2;
                    user.taken += u64::from(is_allowed);
                    if cx.revision() >= $since {
                        user.refused += u64::from(!is_allowed);
                    }
                    // The copies of the careless release do differ.
                    if $since == 2 {
                        super::witness(cx.index(), cx.revision(), [user.taken, user.refused, self.windows]);
                    }
                    is_allowed
                }

                /// Returns the revision, the refusals and the windows.
                #[query(2)]
                fn counters(&self, cx: &QueryContext) -> (u16, u64, u64) {
                    (cx.revision(), self.users.values().map(|user| user.refused).sum(), self.windows)
                }

                #[timer_fired]
                fn begin_window(&mut self, cx: &mut Context<'_>, _: TimerId) {
                    self.is_timed = false;
                    self.users.values_mut().for_each(|user| user.taken = 0);
                    self.windows += u64::from(cx.revision() >= $since);
                }
            }
        }
    };
}

counting!(second, 2, 2);
counting!(careless, 1, 1);
