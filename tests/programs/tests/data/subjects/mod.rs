//! The resources whose calls the [checker](crate::data::linearizability) compares with its reference model.

mod map;
pub(crate) mod own;
mod permissions;
mod queue;
mod sets;
mod variables;

use atomix::{DistributedLong, DistributedPermissions};

use self::map::Map;
use self::own::DistributedShelf;
use self::queue::Queue;
use self::sets::{MultiMap, Set};
use self::variables::Value;
use crate::data::linearizability::{check_subject, marks_of};
use crate::data::program::check_known;

#[test]
fn collections_fit_their_model() {
    let marks = [marks_of::<Map>(), marks_of::<Set>(), marks_of::<MultiMap>(), marks_of::<Queue>()];
    check_known(&marks.concat(), 15, &[10, 7, 38, 49], |world| match world.seed() % 5 {
        0 | 1 => check_subject::<Map>(world),
        2 => check_subject::<Set>(world),
        3 => check_subject::<MultiMap>(world),
        _ => check_subject::<Queue>(world),
    });
}

#[test]
fn variables_and_other_states_fit_their_model() {
    let marks = [
        marks_of::<Value>(),
        marks_of::<DistributedLong>(),
        marks_of::<DistributedShelf>(),
        marks_of::<DistributedPermissions>(),
    ];
    check_known(&marks.concat(), 12, &[16, 49, 10, 7], |world| match world.seed() % 4 {
        0 => check_subject::<Value>(world),
        1 => check_subject::<DistributedLong>(world),
        2 => check_subject::<DistributedShelf>(world),
        _ => check_subject::<DistributedPermissions>(world),
    });
}
