//! Tests the flags that an operation declares in its attribute.

use atomix_resource::Resource;
use atomix_resource::prelude::*;

#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
struct Tray(u8);

/// The released lists still count, beside the flags.
#[resource(kind = "post/tray", handle = pub(self) DistributedTray, frees = [3], readers = [1])]
impl Tray {
    #[command(1, repeatable)]
    fn add(&mut self) {
        self.0 += 1;
    }

    #[command(2, frees, repeatable, for_readers)]
    fn take(&mut self) {
        self.0 -= 1;
    }

    #[command(3)]
    fn clear(&mut self) {
        self.0 = 0;
    }
}

#[test]
fn each_flag_reaches_its_list() {
    let sorted = |list: &[u16]| Vec::from_iter(std::collections::BTreeSet::from_iter(list.iter().copied()));
    let lists = [Tray::COMMANDS_OF_READERS, Tray::COMMANDS_THAT_FREE, Tray::REPEATABLE_COMMANDS];
    assert_eq!(lists.map(sorted), [[1, 2], [2, 3], [1, 2]]);
}
