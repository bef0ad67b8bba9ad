//! Tests that IDs are unique and increasing, and that the wire format doesn't change.

use std::collections::BTreeSet;
use std::sync::Arc;

use atomix_resource::{Resource, Session};
use atomix_testkit::loopback::ready;

use super::op::IdOperations;
use super::*;
use crate::register::loopback;

// Rule: L14
#[test]
fn no_id_is_given_out_twice() {
    let loopback = loopback();
    let sessions = [loopback.session(), loopback.session()];
    let open = |session, path| ready(DistributedIdGenerator::open(session, path)).unwrap();
    let mut all = BTreeSet::new();
    for round in 0..3 {
        let generators = [open(&sessions[0], "/a"), open(&sessions[1], "/a"), open(&sessions[1], "/b")];
        let mut last = [0; 3];
        for number in 0..5_000 {
            for (generator, last) in generators.iter().zip(&mut last) {
                let id = ready(generator.next_id()).unwrap();
                assert!(all.insert(id) && id > *last, "{id} after {last}, {number} in round {round}");
                *last = id;
            }
        }
        // The generators are not used any more, so the servers remove them.
        drop(generators);
    }
}

#[test]
fn the_ids_of_all_handles_of_a_client_ascend_together() {
    let loopback = loopback();
    let client = loopback.recovering();
    let session: Arc<dyn Session> = client.clone();
    let open = || ready(DistributedIdGenerator::open(&session, "/ids")).unwrap();
    let mut generators = vec![open(), open()];
    let mut last = 0;
    for _ in 0..2 {
        for generator in generators.iter().cycle().take(5_000) {
            let id = ready(generator.next_id()).unwrap();
            assert!(id > last, "{id} after {last}");
            last = id;
        }
        loopback.expire(session.id());
        loopback.recover(&client);
        generators.push(open());
    }
}

#[test]
fn released_operations_never_change() {
    assert_eq!(IdOperations::LIST, include_str!("operations.txt"));
    assert_eq!(Ids::KIND, "std/ids");
}
