//! Defines the steps of a workload, and the states that recovery may produce after each disk operation.

use std::ops::RangeInclusive;

use atomix_protocol::WriteBatch;
use atomix_storage::{Recovered, Storage, StorageError};

use crate::support::workload::{self, Model, SEGMENT, Step, entries, run, term, vote};
use crate::support::{CrashDisk, Image, OpenStorage, open};

/// Maximum number of operations of a workload.
pub(crate) const ACTS: usize = 12;

/// One operation of a workload.
#[derive(Clone, Debug)]
pub(crate) enum Act {
    Do(Step),
    /// There is no room for the step, and it changes nothing.
    Refused(Step),
    Restart,
    /// Fills the disk, so that it has no room for new files, or frees it again.
    Fill(bool),
    HasRoom(bool),
}

/// The initial content of a directory, and the state that is found in it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Begin {
    pub(crate) image: Image,
    pub(crate) model: Model,
}

/// A sequence of operations. It starts by opening the initial directory.
#[derive(Clone, Debug)]
pub(crate) struct Workload {
    pub(crate) name: &'static str,
    pub(crate) begin: Begin,
    /// Whether the disk is full at the start.
    pub(crate) full: bool,
    pub(crate) acts: Vec<Act>,
    /// Whether segments are created in the background.
    pub(crate) prepares: bool,
}

/// Returns a workload that starts with an empty directory.
pub(crate) fn workload(name: &'static str, acts: Vec<Act>) -> Workload {
    Workload { name, begin: Begin::default(), full: false, acts, prepares: false }
}

pub(crate) fn steps(steps: impl IntoIterator<Item = Step>) -> Vec<Act> {
    steps.into_iter().map(Act::Do).collect()
}

/// A vote and entries in one batch.
pub(crate) fn both(of: u64, indexes: RangeInclusive<u64>, length: usize) -> Step {
    let (Step::Write(voted), entries) = (vote(term(of)), entries(of, indexes, length)) else {
        unreachable!()
    };
    Step::Write(WriteBatch { entries, ..voted })
}

/// Returns a disk after some steps.
pub(crate) fn after(begin: &Begin, steps: &[Step]) -> CrashDisk {
    workload::after(begin.image.clone(), steps)
}

impl Begin {
    /// Starts with a directory as it is, corrupt or not.
    pub(crate) fn with(image: Image) -> Begin {
        let OpenStorage { recovered, entries, .. } = open(&CrashDisk::new(image.clone()), SEGMENT).unwrap();
        let base = recovered.snapshot.as_ref().map(|meta| meta.last).unwrap_or_default();
        let recovered = Recovered { damage: Vec::new(), ..recovered };
        Begin { image, model: Model { recovered, base, log: entries } }
    }
}

/// States that may be found from a number of disk operations on.
struct State {
    operations: usize,
    /// Whether these states apply only at that moment, between two operations of the workload.
    settled: bool,
    allowed: Vec<Model>,
}

/// A workload that ran to its end.
pub(crate) struct Ran {
    pub(crate) disk: CrashDisk,
    states: Vec<State>,
}

pub(crate) fn ran(workload: &Workload) -> Ran {
    assert!(workload.acts.len() <= ACTS, "{}", workload.name);
    let Begin { image, mut model } = workload.begin.clone();
    let disk = CrashDisk::new(image);
    disk.fill(workload.full);
    if workload.prepares {
        disk.prepares();
    }
    let mut opened = open(&disk, SEGMENT).unwrap();
    assert!(found(&model, &opened), "{}: {:?}, not {model:?}", workload.name, opened.recovered);
    let mut states = vec![State { operations: 0, settled: false, allowed: vec![model.clone()] }];
    for act in &workload.acts {
        let before = disk.operations().len();
        states.push(State { operations: before, settled: true, allowed: vec![model.clone()] });
        let mut allowed = vec![model.clone()];
        match act {
            Act::Do(step) => {
                let done = run(&mut opened.storage, step);
                done.unwrap_or_else(|error| panic!("{}: {step:?}: {error}", workload.name));
                allowed = model.prefixes(step);
                model.apply(step);
            }
            Act::Refused(step) => {
                let refused = run(&mut opened.storage, step);
                let full = matches!(refused, Err(StorageError::Full(_)));
                assert!(full, "{}: {step:?}: {refused:?}", workload.name);
                // The fields outside the log may already be written. The next attempt writes them again.
                allowed = model.prefixes(step);
                allowed.pop();
                model = allowed.last().unwrap().clone();
            }
            Act::Restart => {
                drop(opened);
                opened = open(&disk, SEGMENT).unwrap();
                assert!(found(&model, &opened), "{}: {:?}, not {model:?}", workload.name, opened.recovered);
                model.restart();
            }
            Act::Fill(full) => disk.fill(*full),
            Act::HasRoom(room) => assert_eq!(opened.storage.has_room().unwrap(), *room, "{}", workload.name),
        }
        states.push(State { operations: before, settled: false, allowed });
    }
    states.push(State { operations: disk.operations().len(), settled: true, allowed: vec![model] });
    Ran { disk, states }
}

/// Whether the model matches. While a server has no vote because of corruption, the remains of a torn repair may
/// prolong that.
pub(crate) fn found(model: &Model, found: &OpenStorage) -> bool {
    let put_off =
        found.recovered.abstention > model.recovered.abstention && !found.recovered.damage.is_empty();
    let mut model = model.clone();
    if model.recovered.abstention.is_some() && put_off {
        model.recovered.abstention = found.recovered.abstention;
    }
    model.is(found)
}

impl Ran {
    /// Returns the states that may be found after this many disk operations.
    pub(crate) fn allowed(&self, prefix: usize) -> &[Model] {
        let settled = self.states.iter().rfind(|state| state.settled && state.operations == prefix);
        let under_way = || self.states.iter().rfind(|state| !state.settled && state.operations < prefix);
        &settled.or_else(under_way).unwrap_or(&self.states[0]).allowed
    }
}
