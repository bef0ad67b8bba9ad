//! Runs the storage conformance suite against the in-memory backend.

use atomix_storage::{MemoryStorage, Storage};
use atomix_testkit::conformance::storage;

// Rule: D1
#[test]
fn the_storage_in_memory_conforms() {
    storage::suite(&mut || {
        // Clones share what is stored: each plays the process that starts next.
        let place = MemoryStorage::new();
        Box::new(move || Box::new(place.clone()) as Box<dyn Storage>)
    });
}
