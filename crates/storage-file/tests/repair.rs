//! Tests that a running storage detects corrupt files and replaces them with a snapshot (D11).

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use atomix_protocol::{EntryId, Index};
use atomix_storage::{Storage, StorageError, StorageReader};
use atomix_storage_file::{Disk, FileOptions, FileStorage, FolderDisk};

use crate::support::workload::{Model, SEGMENT, Step, append, entries, id, index, log, run, term, vote};
use crate::support::{CrashDisk, Fate, Image, open};

/// Two snapshots, and a log of several segments that ends with entry 10.
fn steps() -> Vec<Step> {
    [log(), vec![Step::Publish(id(term(1), index(2))), Step::Publish(id(term(2), index(5)))]].concat()
}

const LAST: EntryId = EntryId::new(atomix_protocol::Term(2), Index(10));

/// A storage after [`steps`], with what a start must find.
struct Running {
    storage: FileStorage,
    model: Model,
}

impl Running {
    fn on(disk: Box<dyn Disk>) -> Running {
        Running::with_segments(disk, SEGMENT)
    }

    fn with_segments(disk: Box<dyn Disk>, segment_bytes: u64) -> Running {
        let mut storage = FileStorage::open(disk, FileOptions { segment_bytes }).unwrap();
        storage.recover(&mut |_| ()).unwrap();
        let mut running = Running { storage, model: Model::default() };
        steps().iter().for_each(|step| running.run(step));
        running
    }

    fn run(&mut self, step: &Step) {
        run(&mut self.storage, step).unwrap();
        self.model.apply(step);
    }

    /// Does what a server does about corruption. Entry 11 arrives meanwhile.
    fn repair(&mut self) -> bool {
        self.storage.begin_repair().unwrap();
        self.run(&append(entries(2, 11..=11, 30)));
        self.run(&Step::Publish(LAST));
        self.run(&Step::Compact(LAST.index));
        self.storage.finish_repair().unwrap()
    }

    fn finds_damage(&mut self) -> bool {
        self.storage.find_damage().is_some() || pass(&mut *self.storage.reader().unwrap()).is_err()
    }
}

/// Scrubs all files in small steps. Returns the bytes that were read.
fn pass(reader: &mut dyn StorageReader) -> Result<u64, StorageError> {
    pass_in_steps(reader, 200)
}

fn pass_in_steps(reader: &mut dyn StorageReader, step: u64) -> Result<u64, StorageError> {
    let mut total = 0;
    loop {
        match reader.scrub(step)?.unwrap() {
            0 => return Ok(total),
            read => total += read,
        }
    }
}

fn flip(disk: &mut dyn Disk, name: &str, at: u64) {
    let mut byte = [0];
    disk.read_at(name, at, &mut byte).unwrap();
    disk.write_at(name, at, &[&[byte[0] ^ 4]]).unwrap();
    disk.sync(name).unwrap();
}

fn files_with_data(image: &Image) -> Vec<String> {
    ["manifest", "log-", "snapshot-"].iter().flat_map(|prefix| image.named(prefix)).collect()
}

#[test]
fn d11_the_scrub_finds_each_flipped_byte_that_a_start_would_find() {
    let mut disk = CrashDisk::new(Image::default());
    let mut running = Running::on(Box::new(disk.clone()));
    let mut reader = running.storage.reader().unwrap();
    assert!(pass(&mut *reader).unwrap() > 2 * SEGMENT);
    let image = disk.image();
    for name in files_with_data(&image) {
        let mut found = 0;
        for at in 0..image.used(&name) as u64 {
            flip(&mut disk, &name, at);
            let scrubbed = pass(&mut *reader);
            let started = open(&CrashDisk::new(disk.image()), SEGMENT).unwrap();
            assert!(scrubbed.is_err() || started.recovered.damage.is_empty(), "{name} at {at}");
            if let Err(error) = scrubbed {
                assert!(error.to_string().contains(&name), "{name} at {at}: {error}");
                found += 1;
            }
            flip(&mut disk, &name, at);
        }
        // Only the zeros that align records have no checksum.
        assert!(found > image.used(&name) * 9 / 10, "{found} in {name}");
    }
    assert!(!running.finds_damage());
}

/// A start searches the unused end of a segment for records, so a bad sector there would make it fail.
#[test]
fn d11_the_scrub_reads_each_segment_up_to_its_last_byte() {
    // The scrub needs several reads for the large segment, even if its step has no limit.
    for (segment_bytes, step) in [(SEGMENT, 1), (SEGMENT, 200), (SEGMENT, u64::MAX), (3 << 20, u64::MAX)] {
        let disk = CrashDisk::new(Image::default());
        let mut running = Running::with_segments(Box::new(disk.clone()), segment_bytes);
        let mut reader = running.storage.reader().unwrap();
        pass_in_steps(&mut *reader, step).unwrap();
        let (image, mut reads) = (disk.image(), disk.take_uncached_reads());
        reads.sort_by_key(|(_, part)| part.start);
        for name in image.named("log-") {
            let length = image.file(&name).len();
            let parts = reads.iter().filter(|(file, _)| *file == name).map(|(_, part)| part);
            let unread = parts.fold(0, |end, part| if part.start <= end { end.max(part.end) } else { end });
            assert_eq!(unread, length, "the scrub skips a part of {name} in steps of {step}");

            disk.make_unreadable(&name, length - 1);
            let scrubbed = pass_in_steps(&mut *reader, step);
            let is_reported = scrubbed.is_err_and(|error| error.to_string().contains(&name));
            assert!(is_reported, "the scrub ignores a bad sector at the end of {name} in steps of {step}");
        }
    }
}

/// The process may end anywhere. Then the start has all acknowledged entries, or withholds its vote.
#[test]
fn d11_a_repair_replaces_any_damaged_file_and_a_crash_in_it_loses_nothing_unnoticed() {
    let harms: [fn(&mut CrashDisk, &str); 3] = [
        |disk, name| flip(disk, name, 20),
        |disk, name| flip(disk, name, 70),
        |disk, name| disk.remove(name).and_then(|()| disk.sync_dir()).unwrap(),
    ];
    let sound = CrashDisk::new(Image::default());
    drop(Running::on(Box::new(sound.clone())));
    for (name, (number, harm)) in files_with_data(&sound.image())
        .iter()
        .flat_map(|name| harms.iter().enumerate().map(move |harm| (name, harm)))
    {
        let text = format!("harm {number} of {name}");
        let mut disk = CrashDisk::new(Image::default());
        let mut running = Running::on(Box::new(disk.clone()));
        disk.sync("mark").unwrap();
        harm(&mut disk, name);
        assert!(running.finds_damage(), "{text}");
        let begin = disk.operations().len();
        assert!(running.repair() && !running.finds_damage(), "{text}");
        let image = disk.image();
        assert!(image.named("spare").is_empty(), "{text}: a corrupt segment may be used again");
        let found = open(&CrashDisk::new(image), SEGMENT).unwrap();
        assert!(
            running.model.is(&found) && found.recovered.damage.is_empty(),
            "{text}: {:?}",
            found.recovered
        );
        for (prefix, fate) in
            (begin..=disk.operations().len()).flat_map(|at| [(at, Fate::Kept), (at, Fate::Dropped)])
        {
            let found = open(&CrashDisk::new(disk.crash(prefix, |_| fate)), SEGMENT).unwrap();
            let recovered = &found.recovered;
            let last = found
                .entries
                .last()
                .map(|entry| entry.id)
                .or(recovered.snapshot.as_ref().map(|meta| meta.last));
            let is_safe = last >= Some(LAST) || recovered.abstention >= Some(LAST.index);
            assert!(
                is_safe && recovered.hard_state.term == term(1),
                "{text}, crash at {prefix}: {recovered:?}"
            );
        }
    }
}

#[test]
fn d11_a_repair_without_room_is_incomplete_and_works_later() {
    let mut disk = CrashDisk::new(Image::default());
    let mut running = Running::on(Box::new(disk.clone()));
    let newest = disk.image().named("log-").pop().unwrap();
    flip(&mut disk, &newest, 70);
    flip(&mut disk, "manifest-1", 70);
    disk.fill(true);
    assert_eq!((running.storage.begin_repair(), running.storage.finish_repair()), (Ok(()), Ok(false)));
    disk.fill(false);
    assert!(running.repair() && !running.finds_damage());
    assert!(running.model.is(&open(&CrashDisk::new(disk.image()), SEGMENT).unwrap()));
}

#[test]
fn d11_a_file_that_is_cut_short_on_a_full_disk_fails_no_write_for_good() {
    for is_mark in [false, true] {
        let mut disk = CrashDisk::new(Image::default());
        let mut running = Running::on(Box::new(disk.clone()));
        running.storage.begin_repair().unwrap();
        let name = if is_mark { "mark".into() } else { disk.image().named("log-").pop().unwrap() };
        disk.allocate(&name, 10).unwrap();
        disk.fill(true);
        running.run(&crate::support::workload::replace(LAST, Vec::new()));
        assert!(running.finds_damage(), "{name}");
        disk.fill(false);
        assert!(running.repair() && !running.finds_damage(), "{name}");
        assert!(running.model.is(&open(&CrashDisk::new(disk.image()), SEGMENT).unwrap()), "{name}");
    }
}

#[test]
fn d11_entries_that_the_snapshot_lacks_keep_their_damaged_segment() {
    let mut disk = CrashDisk::new(Image::default());
    let mut running = Running::on(Box::new(disk.clone()));
    let newest = disk.image().named("log-").pop().unwrap();
    flip(&mut disk, &newest, 70);
    running.storage.begin_repair().unwrap();
    running.run(&Step::Publish(id(term(2), index(9))));
    running.run(&Step::Compact(index(9)));
    assert_eq!(running.storage.finish_repair(), Ok(false));
    assert!(disk.image().named("log-").contains(&newest));
}

#[test]
fn d11_an_older_snapshot_replaces_a_received_one_only_if_that_is_unreadable() {
    let mut disk = CrashDisk::new(Image::default());
    let mut running = Running::on(Box::new(disk.clone()));
    let received = id(term(3), index(50));
    let older = id(term(3), index(40));
    running.run(&Step::Publish(received));
    assert!(matches!(run(&mut running.storage, &Step::Publish(older)), Err(StorageError::BadSnapshot(_))));
    let name = disk.image().named("snapshot-").pop().unwrap();
    flip(&mut disk, &name, 70);
    assert!(running.storage.reader().unwrap().snapshot(received, 0, 10).is_err());
    running.run(&Step::Publish(older));
    running.run(&crate::support::workload::replace(older, entries(3, 41..=42, 10)));
    let found = open(&CrashDisk::new(disk.image()), SEGMENT).unwrap();
    assert!(running.model.is(&found) && found.recovered.damage.is_empty(), "{:?}", found.recovered);
}

fn on_folder(path: &Path) -> Running {
    Running::on(Box::new(FolderDisk::open(path).unwrap()))
}

#[test]
fn d11_writes_go_on_after_a_real_file_was_removed_or_cut_short() {
    let sound = CrashDisk::new(Image::default());
    drop(Running::on(Box::new(sound.clone())));
    for name in files_with_data(&sound.image()).into_iter().chain(["mark".into()]) {
        for removes in [true, false] {
            let place = tempfile::tempdir().unwrap();
            let mut running = on_folder(place.path());
            assert!(!running.finds_damage());
            let path = place.path().join(&name);
            if removes {
                std::fs::remove_file(path).unwrap();
            } else {
                std::fs::File::options().write(true).open(path).unwrap().set_len(10).unwrap();
            }
            assert!(running.finds_damage(), "{name} {removes}");
            running.run(&vote(term(2)));
            running.run(&crate::support::workload::replace(LAST, Vec::new()));
            assert_eq!(running.storage.probe(), Ok(true));
            running.storage.find_damage();
            assert!(running.repair() && !running.finds_damage(), "{name} {removes}");
            let Running { storage, model } = running;
            drop(storage);
            let disk = Box::new(FolderDisk::open(place.path()).unwrap());
            let mut storage = FileStorage::open(disk, FileOptions { segment_bytes: SEGMENT }).unwrap();
            let mut found = Vec::new();
            let recovered = storage.recover(&mut |entry| found.push(entry)).unwrap();
            assert_eq!((recovered, found), (model.recovered.clone(), model.handed_out()), "{name} {removes}");
        }
    }
}

/// The server's open file is then no longer the one that a start reads.
#[test]
fn d11_a_file_that_a_copy_replaces_under_writes_loses_nothing() {
    for is_manifest in [false, true] {
        let (place, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut running = on_folder(place.path());
        running.storage.begin_repair().unwrap();
        running.run(&crate::support::workload::replace(LAST, Vec::new()));
        let newest = |prefix: &str| {
            let names = std::fs::read_dir(place.path()).unwrap().map(|file| file.unwrap().path());
            let has_data =
                |path: &std::path::PathBuf| std::fs::read(path).unwrap().iter().any(|byte| *byte != 0);
            let has_prefix =
                |path: &std::path::PathBuf| path.file_name().unwrap().to_str().unwrap().starts_with(prefix);
            names.filter(has_prefix).filter(has_data).max().unwrap()
        };
        let paths =
            if is_manifest { vec![newest("manifest-0"), newest("manifest-1")] } else { vec![newest("log-")] };
        for path in paths {
            let moved = elsewhere.path().join(path.file_name().unwrap());
            std::fs::rename(&path, &moved).unwrap();
            std::fs::copy(&moved, &path).unwrap();
            if !is_manifest {
                std::fs::remove_file(moved).unwrap();
            }
        }
        running.run(&crate::support::workload::replace(LAST, Vec::new()));
        running.run(&vote(term(2)));
        if !is_manifest {
            assert!(running.storage.find_damage().is_some());
            assert!(running.repair() && !running.finds_damage());
        }
        let Running { storage, model } = running;
        drop(storage);
        let disk = Box::new(FolderDisk::open(place.path()).unwrap());
        let mut storage = FileStorage::open(disk, FileOptions { segment_bytes: SEGMENT }).unwrap();
        let recovered = storage.recover(&mut |_| ()).unwrap();
        assert_eq!((recovered.hard_state, recovered.damage), (model.recovered.hard_state, vec![]));
    }
}

/// An operator frees space by removing the files that have no data, and keeps doing so.
#[test]
fn d11_writes_go_on_after_spare_reserve_and_prepared_segment_were_removed() {
    let place = tempfile::tempdir().unwrap();
    let mut running = on_folder(place.path());
    let mut removed = std::collections::BTreeSet::new();
    for at in 11..60 {
        for file in std::fs::read_dir(place.path()).unwrap().map(Result::unwrap) {
            let name = file.file_name().into_string().unwrap();
            let kind = name.split(['-', '.']).next().unwrap().to_owned();
            // A segment that is still being filled with zeros is shorter.
            let is_prepared = kind == "log" && std::fs::read(file.path()).unwrap() == [0; SEGMENT as usize];
            if is_prepared || kind == "spare" || kind == "reserve" {
                std::fs::remove_file(file.path()).unwrap();
                removed.insert(kind);
            }
        }
        running.run(&append(entries(2, at..=at, 200)));
        if at % 10 == 0 {
            running.run(&Step::Publish(id(term(2), index(at))));
            running.run(&Step::Compact(index(at)));
        }
    }
    assert!(removed.contains("spare"), "{removed:?}");
    assert!(!running.finds_damage());
}

#[test]
fn d11_the_scrub_takes_no_change_of_another_thread_for_damage() {
    let place = tempfile::tempdir().unwrap();
    let mut running = on_folder(place.path());
    let mut reader = running.storage.reader().unwrap();
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| while pass(&mut *reader).map(|_| !is_done.load(Ordering::Relaxed)).unwrap() {});
        let storage = &mut running.storage;
        let written = (11..130).try_for_each(|at| {
            let publish = Step::Publish(id(term(2), index(at - at % 2)));
            let steps = [vote(term(at)), append(entries(2, at..=at, 400)), publish, Step::Compact(index(at))];
            steps.iter().try_for_each(|step| run(storage, step))?;
            storage.find_damage().map_or(Ok(()), |damage| Err(StorageError::Corrupt(damage)))
        });
        is_done.store(true, Ordering::Relaxed);
        written.unwrap();
    });
}
