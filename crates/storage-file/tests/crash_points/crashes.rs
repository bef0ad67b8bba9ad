//! Simulates every crash of a workload, and checks that the storage keeps working afterward.

use crate::crash_points::acts::{Ran, Workload, ran};
use crate::crash_points::images::{Fingerprints, Seen, each_image, salt};
use crate::crash_points::tally::Tally;
use crate::support::workload::{Model, append, entry, run, term};
use crate::support::{CrashDisk, Fate, OpenStorage};

/// Fate of everything that is not durable after a second crash.
const FATES: [Fate; 5] =
    [Fate::Kept, Fate::Dropped, Fate::Sectors(1), Fate::Sectors(!1), Fate::FirstBytes(70)];

pub(crate) fn crashes(workload: &Workload) -> Tally {
    let ran = ran(workload);
    let mut tally = Tally { operations: ran.disk.operations().len(), ..Tally::default() };
    for prefix in test_sizes::cases(0..=tally.operations) {
        let allowed = ran.allowed(prefix);
        let name = workload.name;
        let point = ran.disk.crash_point(prefix);
        tally.drawn += each_image(&point, prefix, &mut Seen::default(), |fingerprint, image, fates| {
            tally.images += 1;
            tally.all.is_new(fingerprint);
            let text = || format!("{name}, {prefix} disk operations, {}", fates());
            let found = tally.check(image, allowed, &text);
            // Only some images are continued to the end. They are spread evenly.
            if let Some((disk, opened, model)) = found.filter(|_| tally.images.is_multiple_of(61)) {
                drop(opened);
                survives(&disk, model, &mut tally, &text);
            }
        });
        killed(&ran, prefix, workload, &mut tally);
    }
    tally
}

/// Crashes again at every operation of the recovery, then continues.
fn survives(disk: &CrashDisk, model: Model, tally: &mut Tally, text: &dyn Fn() -> String) {
    let allowed = [model];
    let mut seen = Seen::default();
    for prefix in 0..=disk.operations().len() {
        let point = disk.crash_point(prefix);
        let fingerprints = Fingerprints::new(&point);
        for fate in FATES {
            let (fingerprint, image) = fingerprints.image(|_| fate);
            if !seen.is_new(fingerprint) {
                continue;
            }
            tally.second += 1;
            let text = || format!("{}; again after {prefix} of the recovery, {fate:?}", text());
            if let Some((disk, opened, model)) = tally.check(image, &allowed, &text) {
                goes_on(&disk, opened, model, tally, &text);
            }
        }
    }
}

/// Writes two more batches with restarts. Their entries are shorter than those of any workload, so that old
/// bytes behind them would be noticed.
fn goes_on(
    disk: &CrashDisk,
    mut opened: OpenStorage,
    mut model: Model,
    tally: &mut Tally,
    text: &dyn Fn() -> String,
) {
    for _ in 0..2 {
        let step = append(vec![entry(term(9), model.last().index.next(), 3)]);
        if let Err(error) = run(&mut opened.storage, &step) {
            return tally.wrong.push(format!("{}; continuing: {error}", text()));
        }
        model.apply(&step);
        drop(opened);
        let text = || format!("{}; after continuing", text());
        let Some((_, next, _)) = tally.check_disk(disk.clone(), std::slice::from_ref(&model), &text) else {
            return;
        };
        opened = next;
    }
}

/// The process dies and starts again. Then the machine loses power. Everything that the second process found
/// must still be there, because it may have told other servers. This includes data that the first process
/// never synced.
fn killed(ran: &Ran, prefix: usize, workload: &Workload, tally: &mut Tally) {
    let text = || format!("{}, killed after {prefix} disk operations", workload.name);
    let disk = ran.disk.killed_after(prefix);
    let Some((disk, opened, model)) = tally.check_disk(disk, ran.allowed(prefix), &text) else { return };
    drop(opened);
    let all = disk.operations().len();
    let mut seen = Seen::default();
    for then in prefix..all {
        // Before the second process has finished its recovery, the states of the first one are possible too.
        let point = disk.crash_point(then);
        let fingerprints = Fingerprints::new(&point);
        for turn in 0..14 {
            let fates = match turn {
                0 => &FATES[..1],
                1 => &FATES[1..2],
                _ => &FATES,
            };
            let fate = |place: usize| fates[salt(then * 31 + place * 7 + turn) as usize % fates.len()];
            let (fingerprint, image) = fingerprints.image(fate);
            if seen.is_new(fingerprint) {
                tally.second += 1;
                let text = || format!("{}, then a power cut after {then}, {turn} of {fates:?}", text());
                tally.check(image, ran.allowed(prefix), &text);
            }
        }
    }
    each_image(&disk.crash_point(all), prefix, &mut Seen::default(), |_, image, fates| {
        tally.second += 1;
        let text = || format!("{}, then a power cut: {}", text(), fates());
        tally.check(image, std::slice::from_ref(&model), &text);
    });
}
