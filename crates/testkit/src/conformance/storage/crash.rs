//! Tests that a storage backend recovers to a valid state after a crash at any point in an operation.

use atomix_protocol::{Entry, HardState, Index, ServerId, Term, WriteBatch};
use atomix_storage::{Recovered, SnapshotWriter, Storage};

use super::model::Model;
use super::server::{Place, configuration, entries, finish_snapshot, id, identity, whole_batch};

/// A server's data on a device that records its operations, so that a test can simulate a crash at any of
/// them.
pub trait Recorded {
    /// Opens the data, as a starting server would.
    fn open(&mut self) -> Box<dyn Storage>;

    /// Starts recording. All earlier operations are considered durable.
    fn watch(&mut self);

    /// Calls `state` once for each state that the device could be in after a crash at the moment `at`.
    ///
    /// With [`Moment::During`], the crash can happen at any operation since [`Recorded::watch`]. Each
    /// unsynced write can be kept, lost or torn. If there are too many possible states, you may pass a large
    /// sample of them.
    fn crashes(&mut self, at: Moment, state: &mut dyn FnMut(Place));
}

/// The point in time at which a simulated crash happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// At any time since [`Recorded::watch`] was called.
    During,
    /// Now, after all calls to the storage have returned.
    After,
}

/// Runs the tests that check how a storage backend recovers from crashes, and returns the number of crashes
/// that were simulated.
///
/// Each call to `fresh` must return a device that contains no data yet.
///
/// # Panics
/// Panics if the backend violates the contract of [`Storage`]. The message identifies the requirement that it
/// failed.
pub fn crashes(fresh: &mut dyn FnMut() -> Box<dyn Recorded>) -> u64 {
    let mut played = 0;
    for (name, before, change) in cases() {
        eprintln!("storage: a crash: {name}");
        let mut place = fresh();
        let from_the_start = before.is_empty();
        if from_the_start {
            place.watch();
        }
        let mut storage = place.open();
        let mut model = Model::default();
        storage.recover(&mut |_| {}).expect("recovers");
        let mut writer = storage.snapshot_writer().expect("a snapshot writer");
        for step in before {
            step.run(&mut *storage, &mut *writer, &mut model);
        }
        let mut allowed = vec![model.clone()];
        if !from_the_start {
            place.watch();
        }
        for step in change {
            allowed.extend(step.run(&mut *storage, &mut *writer, &mut model));
        }
        for (moment, allowed) in [(Moment::During, allowed), (Moment::After, vec![model])] {
            place.crashes(moment, &mut |place| {
                played += 1;
                check(place, &allowed, moment);
            });
        }
    }
    played
}

/// Checks that recovering from a crash produces one of the `allowed` states, and that recovering a second
/// time produces the same state.
fn check(mut place: Place, allowed: &[Model], at: Moment) {
    let first = recover(&mut place);
    let fits = allowed.iter().any(|model| {
        let mut model = model.clone();
        let entries = model.recover();
        (&model.recovered, &entries) == (&first.0, &first.1)
    });
    assert!(fits, "{at:?}: found {first:?}; allowed is one of {allowed:#?}");
    assert_eq!(recover(&mut place), first, "{at:?}: another start finds the same");
}

fn recover(place: &mut Place) -> (Recovered, Vec<Entry>) {
    let mut entries = Vec::new();
    let mut recovered = place().recover(&mut |entry| entries.push(entry)).expect("recovers after a crash");
    // A backend may report a torn write as corruption, so ignore its reports. The caller still compares
    // `abstention`, because a server that lost nothing must not start a log repair.
    recovered.damage.clear();
    (recovered, entries)
}

/// An operation on a storage.
enum Step {
    Write(WriteBatch),
    /// Writes a snapshot with the given last index and size in bytes, but doesn't publish it.
    Finish(u64, usize),
    /// Writes and publishes a snapshot with the given last index and size in bytes.
    Publish(u64, usize),
    Compact(u64),
}

impl Step {
    /// Runs the step on both the storage and the model. Returns the states that a crash during the step may
    /// leave behind, in addition to the state before the step.
    fn run(
        &self,
        storage: &mut dyn Storage,
        writer: &mut dyn SnapshotWriter,
        model: &mut Model,
    ) -> Vec<Model> {
        let mut snapshot = |at, length| finish_snapshot(writer, id(1, at), &vec![at as u8; length]);
        match self {
            Step::Write(batch) => {
                let states = model.prefixes(batch);
                storage.write(batch).expect("writes");
                model.write(batch);
                return states;
            }
            Step::Finish(at, length) => drop(snapshot(*at, *length)),
            Step::Publish(at, length) => {
                let meta = snapshot(*at, *length);
                storage.publish(&meta).expect("publishes");
                model.publish(&meta);
            }
            Step::Compact(through) => storage.compact(Index(*through)).expect("compacts"),
        }
        vec![model.clone()]
    }
}

/// A test's name, the steps that set it up, and the steps during which the crash happens.
type Case = (&'static str, Vec<Step>, Vec<Step>);

fn cases() -> Vec<Case> {
    let empty = WriteBatch::default();
    let identify = || Step::Write(WriteBatch { identity: Some(identity()), ..empty.clone() });
    let append =
        |from, through| Step::Write(WriteBatch { entries: entries(1, from..=through), ..empty.clone() });
    let vote = |of| HardState { term: Term(of), voted_for: Some(ServerId(of)) };
    let replacing = WriteBatch {
        configuration: Some(configuration(2)),
        abstention: Some(None),
        hard_state: Some(vote(3)),
        truncate_after: Some(id(1, 4)),
        entries: entries(3, 5..=9),
        ..empty.clone()
    };
    let installing =
        WriteBatch { truncate_after: Some(id(1, 20)), entries: entries(3, 21..=22), ..empty.clone() };
    vec![
        ("in the first start", vec![], vec![]),
        ("in the first batch", vec![], vec![Step::Write(whole_batch(vote(1)))]),
        ("in a batch of one entry", vec![identify(), append(1, 6)], vec![append(7, 7)]),
        ("in one batch after another", vec![identify()], vec![append(1, 3), append(4, 4), append(5, 9)]),
        ("in a batch that replaces entries", vec![identify(), append(1, 9)], vec![Step::Write(replacing)]),
        ("while a snapshot is written", vec![identify(), append(1, 9)], vec![Step::Finish(5, 90_000)]),
        ("while a snapshot is published", vec![identify(), append(1, 9)], vec![Step::Publish(5, 9_000)]),
        (
            "while the third snapshot is published",
            vec![identify(), append(1, 9), Step::Publish(3, 9_000), Step::Publish(5, 9_000)],
            vec![Step::Publish(7, 100), append(10, 12)],
        ),
        (
            "while the log is compacted",
            vec![identify(), append(1, 30), Step::Publish(10, 9), append(31, 60), Step::Publish(50, 9)],
            vec![Step::Compact(50), append(61, 62)],
        ),
        (
            "while a snapshot is installed",
            vec![identify(), append(1, 9)],
            vec![Step::Publish(20, 9_000), Step::Write(installing), Step::Compact(20)],
        ),
    ]
}
