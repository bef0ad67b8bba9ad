//! A custom resource for the transaction tests.

use atomix::resource::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Tally(u64);

#[resource(kind = "situations/tally", handle = pub(super) DistributedTally)]
impl Tally {
    #[command(1)]
    fn raise(&mut self) {
        self.0 += 1;
    }

    #[query(2)]
    fn count(&self) -> u64 {
        self.0
    }

    #[query(3)]
    fn is_huge(&self) -> bool {
        self.0 > 100
    }
}
