//! Opens disk images, compares their contents with the acceptable states, and counts the results.

use std::collections::BTreeSet;

use atomix_protocol::Entry;

use crate::crash_points::acts::found;
use crate::crash_points::images::Seen;
use crate::support::workload::{Model, SEGMENT};
use crate::support::{CrashDisk, Image, OpenStorage, open};

/// Number of tested images, and all failures.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) operations: usize,
    /// Images of a power cut, counted once per combination of fates.
    pub(crate) drawn: usize,
    /// The same images, counted once per workload and moment. These were opened.
    pub(crate) images: usize,
    /// The same images, counted once.
    pub(crate) all: Seen,
    /// Images of a second crash during recovery, or after a killed process was started again. Each counts
    /// once per preceding state.
    pub(crate) second: usize,
    pub(crate) lost: usize,
    pub(crate) invented: usize,
    pub(crate) wrong: Vec<String>,
}

impl Tally {
    pub(crate) fn add(&mut self, other: Tally) {
        self.operations += other.operations;
        self.drawn += other.drawn;
        self.images += other.images;
        self.all.extend(other.all);
        self.second += other.second;
        self.lost += other.lost;
        self.invented += other.invented;
        self.wrong.extend(other.wrong);
    }

    /// Opens an image, and returns the storage with the model that matches its content.
    pub(crate) fn check(
        &mut self,
        image: Image,
        allowed: &[Model],
        text: &dyn Fn() -> String,
    ) -> Option<(CrashDisk, OpenStorage, Model)> {
        self.check_disk(CrashDisk::new(image), allowed, text)
    }

    pub(crate) fn check_disk(
        &mut self,
        disk: CrashDisk,
        allowed: &[Model],
        text: &dyn Fn() -> String,
    ) -> Option<(CrashDisk, OpenStorage, Model)> {
        let opened = match open(&disk, SEGMENT) {
            Ok(opened) => opened,
            Err(error) => {
                self.wrong.push(format!("{}: {error}", text()));
                return None;
            }
        };
        if disk.image().names().iter().any(|name| name == "snapshot.tmp") {
            self.wrong.push(format!("{}: an unfinished snapshot remains", text()));
        }
        if let Some(model) = allowed.iter().find(|model| found(model, &opened)) {
            let mut model = model.clone();
            model.recovered.abstention = opened.recovered.abstention;
            model.restart();
            return Some((disk, opened, model));
        }
        let keys =
            |entries: &[Entry]| entries.iter().map(|entry| format!("{entry:?}")).collect::<BTreeSet<_>>();
        let there = keys(&opened.entries);
        let models: Vec<_> = allowed.iter().map(|model| keys(&model.handed_out())).collect();
        self.lost += models[0]
            .iter()
            .filter(|key| models.iter().all(|held| held.contains(*key)) && !there.contains(*key))
            .count();
        self.invented += there.iter().filter(|key| !models.iter().any(|held| held.contains(*key))).count();
        self.wrong.push(format!(
            "{}: found {:?} {:?}, not one of {allowed:#?}",
            text(),
            opened.recovered,
            opened.entries
        ));
        None
    }
}
