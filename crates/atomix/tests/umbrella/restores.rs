//! Tests what a restore does to time: the backup's age (T4), and the waiting period that follows (S13).

#![cfg(all(
    unix,
    feature = "file",
    feature = "collections",
    feature = "coordination",
    feature = "variables"
))]

use std::time::{Duration, SystemTime};

use atomix::backup::{Restore, Restored};
use atomix::doctor::Subject;
use atomix::queue::TaskOptions;
use atomix::upgrade::{Hold, UpgradeAction};
use atomix::{Atomix, Cluster, Error, NotDone, QueueSettings, ResourceError};
use atomix_protocol::codec;
use atomix_protocol::peer::SnapshotMeta;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

type Test<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);

/// Returns a backup that claims to have been taken at `time`.
async fn backup_at(atomix: &Atomix, time: SystemTime) -> Test<Vec<u8>> {
    let folder = tempfile::tempdir()?;
    atomix.save_backup(folder.path().join("backup")).await?;
    let backup = std::fs::read(folder.path().join("backup"))?;
    let end = 20 + u32::from_le_bytes(backup[16..20].try_into()?) as usize;
    let (meta, _): (SnapshotMeta, u64) = codec::from_bytes(&backup[20..end])?;
    let description = codec::to_bytes(&(meta, time.duration_since(SystemTime::UNIX_EPOCH)?.as_secs()));
    let [length, checksum] = [description.len() as u32, crc32c::crc32c(&description)].map(u32::to_le_bytes);
    Ok([&backup[..16], &length, &description, &checksum, &backup[end + 4..]].concat())
}

struct New {
    restored: Restored,
    atomix: Atomix,
    _cluster: Cluster,
    _folder: TempDir,
}

async fn restore(options: Restore, backup: &[u8]) -> Test<New> {
    let folder = tempfile::tempdir()?;
    let restored = options.to_directory(backup, folder.path().join("server-0"), |registry| registry)?;
    let cluster = Cluster::dev(1).data_dir(folder.path()).await?;
    Ok(New { restored, atomix: cluster.client().await?, _cluster: cluster, _folder: folder })
}

/// Stores 100 entries and a value that expire in an hour, and one entry that expires just after two.
async fn fill(atomix: &Atomix) -> Test {
    let map = atomix.map::<u32, u32>("/map").await?;
    for key in 0..=100 {
        map.with_ttl(if key == 0 { 2 * HOUR + 120 * SECOND } else { HOUR }).put(&key, &0).await?;
    }
    atomix.value::<u32>("/value").await?.with_ttl(HOUR).set(&1).await?;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn t4_a_restore_counts_the_age_of_its_backup() -> Test {
    let old = Cluster::dev(1).await?;
    let atomix = old.client().await?;
    fill(&atomix).await?;
    let settings = QueueSettings::default().attempts(1);
    let tasks = atomix.task_queue::<u32>("/tasks", settings).await?;
    tasks.submit_with(&7, TaskOptions::new().delay(HOUR)).await?;
    // The task becomes due during the restore, and must not go to this worker of the old cluster.
    let _worker = tokio::spawn(async move { tasks.take().await.map(drop) });
    sleep(SECOND).await;

    let new = restore(Restore::new(), &backup_at(&atomix, SystemTime::now() - 2 * HOUR).await?).await?;
    assert_eq!(*new.restored.expired(), [("/map".into(), 100), ("/value".into(), 1)].into());
    assert_eq!(new.atomix.map::<u32, u32>("/map").await?.len().await?, 1);
    assert_eq!(new.atomix.value::<u32>("/value").await?.get().await?, None);
    let tasks = new.atomix.task_queue::<u32>("/tasks", settings).await?;
    assert_eq!(tasks.take_for(60 * SECOND).await?.expect("it is due").attempt().number(), 1);
    sleep(120 * SECOND).await;
    assert_eq!(new.atomix.map::<u32, u32>("/map").await?.len().await?, 0);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn t4_nothing_expires_on_request_or_without_a_usable_time() -> Test {
    let old = Cluster::dev(1).await?;
    let atomix = old.client().await?;
    fill(&atomix).await?;
    let now = SystemTime::now();
    for (keeps_ttls, time) in
        [(true, now - 2 * HOUR), (false, now + 2 * HOUR), (false, SystemTime::UNIX_EPOCH)]
    {
        let new = restore(Restore::new().keep_ttls(keeps_ttls), &backup_at(&atomix, time).await?).await?;
        assert_eq!((new.restored.age(), new.restored.expired().len()), (None, 0));
        assert_eq!(new.atomix.map::<u32, u32>("/map").await?.len().await?, 101);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn t4_the_age_of_a_backup_shortens_no_wait_for_old_holders_and_no_hold() -> Test {
    let old = Cluster::dev(1).await?;
    let atomix = old.client_builder().session_timeout(600 * SECOND).connect(old.addresses()).await?;
    let _guard = atomix.lock("/held").await?.lock().await?;
    let settings = QueueSettings::default().patience(300 * SECOND);
    let tasks = atomix.task_queue::<u32>("/tasks", settings).await?;
    tasks.submit(&7).await?;
    let _task = tasks.take().await?;
    atomix.upgrade(UpgradeAction::Hold(Hold::For(HOUR))).await?;

    let new = restore(Restore::new(), &backup_at(&atomix, SystemTime::now() - 48 * HOUR).await?).await?;
    let start = Instant::now();
    drop(new.atomix.lock("/free").await?.lock().await?);
    assert!(start.elapsed() > 28 * SECOND);
    let _task = new.atomix.task_queue::<u32>("/tasks", settings).await?.take().await?;
    assert!(start.elapsed() > 295 * SECOND);
    drop(new.atomix.lock("/held").await?.lock().await?);
    assert!(start.elapsed() > 595 * SECOND);
    let hold = new.atomix.upgrade(UpgradeAction::Status).await?.hold;
    assert!(hold.and_then(|hold| hold.left) > Some(HOUR / 2));
    Ok(())
}

async fn just_restored() -> Test<New> {
    let old = Cluster::dev(1).await?;
    restore(Restore::new(), &backup_at(&old.client().await?, SystemTime::now()).await?).await
}

async fn is_reported(atomix: &Atomix) -> Test<bool> {
    let findings = atomix.doctor().examine().await?.findings;
    Ok(findings.iter().any(|finding| finding.subject == Subject::WaitingPeriod))
}

#[tokio::test(start_paused = true)]
async fn s13_a_call_that_would_time_out_in_the_waiting_period_fails_immediately() -> Test {
    fn error<T>(result: Result<T, impl Into<Error>>) -> Error {
        result.err().expect("the call fails").into()
    }
    let new = just_restored().await?;
    let (atomix, start, limit) = (&new.atomix, Instant::now(), 20 * SECOND);
    let errors = [
        error(atomix.lock("/lock").await?.try_lock().await),
        error(atomix.lock("/lock").await?.try_lock_for(limit).await),
        error(atomix.read_write_lock("/lock").await?.try_read_for(limit).await),
        error(atomix.semaphore("/permits", 2).await?.try_acquire(1).await),
        error(atomix.queue::<u32>("/queue").await?.take_for(limit).await),
        error(atomix.task_queue::<u32>("/tasks", QueueSettings::default()).await?.take_for(limit).await),
    ];
    for error in errors {
        let Error::Resource(ResourceError::NotDone(NotDone::WaitingPeriod { seconds_left })) = error else {
            panic!("{error:?}");
        };
        assert!((28..=30).contains(&seconds_left), "{seconds_left}");
    }
    assert!(start.elapsed() < SECOND && is_reported(atomix).await?);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn s13_calls_that_can_outlast_the_waiting_period_keep_waiting() -> Test {
    let new = just_restored().await?;
    let atomix = &new.atomix;
    let (first, second) = (atomix.lock("/first").await?, atomix.lock("/second").await?);
    let tasks = atomix.task_queue::<u32>("/tasks", QueueSettings::default()).await?;
    tasks.submit(&7).await?;
    // A latch grants nothing that an earlier client could still hold.
    assert!(!atomix.latch("/latch", 1).await?.wait_for(SECOND).await?);
    let (unlimited, limited, task) =
        tokio::join!(first.lock(), second.try_lock_for(31 * SECOND), tasks.take());
    assert!(unlimited.is_ok() && limited?.is_some() && task.is_ok());
    assert!(atomix.lock("/third").await?.try_lock().await?.is_some() && !is_reported(atomix).await?);
    Ok(())
}
