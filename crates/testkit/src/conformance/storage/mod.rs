//! The conformance test suites for storage backends.
//!
//! - Run [`suite`] for every backend.
//! - Also run [`exclusive`] if another process could open the same data.
//! - Also run [`crashes`] if you can record the operations on your backend's device.

mod crash;
mod exclusive;
mod log;
mod model;
mod random;
mod reader;
mod server;
mod snapshot;

pub use crash::{Moment, Recorded, crashes};
pub use exclusive::{Door, exclusive};
pub use server::Place;
use server::Server;

/// A test's name, and the function that runs the test on an empty storage.
type Case = (&'static str, fn(Server));

/// Runs the conformance tests that every storage backend must pass.
///
/// Each call to `fresh` must return a [`Place`] that contains no data yet.
///
/// # Panics
/// Panics if the backend violates the contract of the `Storage` trait. The message identifies the requirement
/// that it failed.
pub fn suite(fresh: &mut dyn FnMut() -> Place) {
    let cases: &[Case] = &[
        ("a fresh place holds nothing", log::fresh_place_holds_nothing),
        ("each field is found again", log::each_field_is_found_again),
        ("a field stays until it is written again", log::fields_stay),
        ("entries are found in order, byte for byte", log::entries_are_found),
        ("every start finds what the ones before wrote", log::many_starts),
        ("a truncation ends the log", log::truncation_ends_the_log),
        ("truncations and entries of one batch apply in order", log::truncation_and_entries),
        ("a truncation to the last entry changes nothing", log::truncation_to_the_end),
        ("a long log", log::long_log),
        ("a batch of nothing changes nothing", log::nothing_to_write),
        ("a probe changes nothing", log::probes),
        ("entries of all kinds and lengths", log::entries_of_all_kinds),
        ("each field by itself", log::each_field_by_itself),
        ("a truncation against the log empties it", log::truncation_against_the_log),
        ("a snapshot is invisible until published", snapshot::snapshot_until_published),
        ("a snapshot that does not verify is refused", snapshot::bad_snapshots),
        ("beginning a snapshot drops the one before", snapshot::begin_drops),
        ("the newest snapshot counts", snapshot::newest_snapshot_counts),
        ("entries covered by the snapshot are not handed out", snapshot::covered_entries),
        ("a log that does not reach the snapshot is empty", snapshot::log_behind_snapshot),
        ("a log that conflicts with the snapshot is empty", snapshot::log_against_snapshot),
        ("a truncation beyond the end moves the log", snapshot::truncation_beyond_the_end),
        ("compaction keeps what is not covered", snapshot::compaction),
        ("compaction without a snapshot keeps all", snapshot::compaction_without_snapshot),
        ("snapshots of all lengths", snapshot::snapshots_of_all_lengths),
        ("one snapshot writer after another", snapshot::one_writer_after_another),
        ("a truncation to the snapshot's end", snapshot::truncation_to_the_snapshot),
        ("compaction again and again", snapshot::compaction_again_and_again),
        ("a reader finds ranges", reader::reader_finds_ranges),
        ("a reader finds pieces of snapshots", reader::reader_finds_snapshots),
        ("a reader beside a writer", reader::reader_beside_writer),
        ("a snapshot is read while newer ones come", reader::snapshots_read_while_newer_come),
        ("a snapshot is written beside the log", reader::writer_beside_log),
        ("side objects outlive the storage", reader::side_objects_outlive),
    ];
    for (name, case) in cases {
        eprintln!("storage: {name}");
        case(Server::start(fresh()));
    }
    random::histories(fresh);
}
