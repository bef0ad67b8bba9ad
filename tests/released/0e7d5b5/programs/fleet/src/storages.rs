//! Backups, and the parts that a program can replace.

use std::path::Path;
use std::process::Command;

use atomix::backup::{self, BackupError, Checked, Header};
use atomix::{Atomix, Cluster, Replica, Storage};
use atomix_storage::{StorageError, StorageReader};
use atomix_storage_file::{Disk, FileOptions, FileStorage, FolderDisk};

use crate::garage::{DistributedGarage, register};
use crate::{ANY_PORT, Result};

pub fn open(folder: &Path) -> std::result::Result<Box<dyn Storage>, StorageError> {
    Ok(Box::new(FileStorage::open(Box::new(FolderDisk::open(folder)?), FileOptions::default())?))
}

pub async fn backups(atomix: &Atomix) -> Result {
    assert_eq!(atomix.get::<DistributedGarage>("/garage").await?.park(7).await, Ok(()));
    let folder = tempfile::tempdir()?;
    let [file, first, second, third] = ["backup", "first", "second", "third"].map(|name| folder.path().join(name));
    atomix.back_up_to(std::fs::File::create(&file)?).await?;
    let bytes = &*std::fs::read(&file)?;

    assert_eq!(backup::check(bytes, |registry| registry)?, Checked::UnknownKinds(vec!["fleet/garage".into()]));
    let Checked::Restorable(summary) = backup::check(bytes, register)? else { return Err("unknown kinds".into()) };
    assert!(summary.time().is_some() && summary.time() == Header::read(bytes)?.time());
    assert!(summary.resources().iter().any(|resource| resource.path == "/garage"));
    assert_eq!(summary.version().split('.').count(), 3);

    backup::restore_into(bytes, open(&first)?, register)?;
    assert!(matches!(backup::restore_into(bytes, open(&first)?, register), Err(BackupError::Directory { .. })));
    backup::restore_between(open(&first)?, open(&second)?, register)?;
    let replica = Replica::builder(ANY_PORT).storage(open(&second)?).registry(register).bootstrap([ANY_PORT]).await?;
    replica.ready().await?;
    assert!(replica.atomix().get::<DistributedGarage>("/garage").await?.fetch(7).await?);
    replica.shutdown().await?;

    // With these arguments, this program is the command line.
    let restored =
        Command::new(std::env::current_exe()?).arg("restore").arg(file).arg("--data-dir").arg(&third).output()?;
    assert!(restored.status.success(), "{restored:?}");
    set_aside(&mut *open(&third)?)
}

/// Takes a storage with a snapshot.
fn set_aside(storage: &mut dyn Storage) -> Result {
    let mut streamed = Vec::new();
    let recovered = storage.recover_streaming(&mut |_, bytes| drop(bytes.read_to_end(&mut streamed)), &mut drop)?;
    assert!(recovered.snapshot.is_some() && !streamed.is_empty());
    assert_eq!(storage.find_damage(), None);
    storage.set_aside()?;
    assert!(storage.recover(&mut drop)?.snapshot.is_none());
    Ok(())
}

#[expect(dead_code, reason = "only a server calls these methods, so this checks only their signatures")]
fn repair(storage: &mut dyn Storage, reader: &mut dyn StorageReader, disk: &mut dyn Disk) {
    let _: std::result::Result<Option<u64>, StorageError> = reader.scrub(1_u64);
    let _: std::result::Result<(), StorageError> = storage.begin_repair();
    let _: std::result::Result<bool, StorageError> = storage.finish_repair();
    let _: std::io::Result<usize> = disk.read_uncached("file", 0_u64, &mut [0]);
    let _: std::io::Result<()> = disk.shorten("file", 0_u64);
}

pub async fn transport_and_host(cluster: &Cluster) -> Result {
    let (transport, host) = (cluster.transport(), cluster.host());
    assert_eq!(transport.resolve("car-7:1").await?, ["car-7:1"]);
    let _: (bool, Option<u64>, ()) = (transport.suits_any_runtime(), host.memory_limit_bytes(), host.release_memory());
    let (report, thread) = tokio::sync::oneshot::channel();
    host.spawn_thread("fleet", Box::new(|| report.send(std::thread::current().id()).unwrap()))?;
    assert_ne!(thread.await?, std::thread::current().id());
    Ok(())
}
