//! Tests journals together with restores, quotas, permissions and upgrades.

#![cfg(all(unix, feature = "file", feature = "collections", feature = "messaging", feature = "variables"))]

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use atomix::backup::Restore;
use atomix::messaging::journal::Page;
use atomix::permissions::Rule;
use atomix::upgrade::{Hold, UpgradeAction};
use atomix::{
    Cluster, DistributedJournal, Error, JournalError, Limit, NotDone, ResourceError, Retention, Right, Start,
    WhenFull, new_token,
};
use tokio::time::sleep;

type Test = Result<(), Box<dyn std::error::Error + Send + Sync>>;

const SECOND: Duration = Duration::from_secs(1);

fn retention(max_bytes: u64) -> Retention {
    Retention::new(Duration::from_hours(24), max_bytes, WhenFull::DropOldest)
}

fn not_done<T>(reason: NotDone) -> Result<T, JournalError> {
    Err(ResourceError::NotDone(reason).into())
}

#[tokio::test(start_paused = true)]
async fn l40_a_restored_journal_rejects_lost_positions_and_never_reuses_them() -> Test {
    let (old, folder) = (Cluster::dev(1).await?, tempfile::tempdir()?);
    let atomix = old.client().await?;
    let journal = atomix.journal::<u32>("/j", retention(9_000)).await?;
    let kept = journal.append(&1).await?;
    journal.reader("r", Start::Now).await?;
    atomix.save_backup(folder.path().join("backup")).await?;
    let lost = journal.append(&2).await?;

    let backup = std::fs::File::open(folder.path().join("backup"))?;
    Restore::new().to_directory(backup, folder.path().join("new/server-0"), |registry| registry)?;
    let new = Cluster::dev(1).data_dir(folder.path().join("new")).await?;
    let atomix = new.client().await?;
    let journal = atomix.journal::<u32>("/j", retention(9_000)).await?;
    let (reader, unknown) = (journal.existing_reader("r"), JournalError::UnknownPosition { position: lost });
    for _ in 0..3 {
        assert_eq!(journal.read(lost.into(), 1).await, Err(unknown.clone()));
        assert_eq!(reader.advance(kept, lost).await, Err(unknown.clone()));
        assert!(journal.append(&3).await? > lost);
    }
    let page = reader.read().await?;
    assert_eq!((page.after, page.items.len()), (kept, 3));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_redeployed_reader_works_at_a_full_quota() -> Test {
    for limit in [Limit::StateMemory, Limit::StateBytes] {
        let cluster = Cluster::dev(1).configure(move |_, server| server.limit(limit, 200_000)).await?;
        let atomix = cluster.client().await?;
        let [growing, full] = [("/growing", 9_000), ("/full", 66)]
            .map(async |(path, bytes)| atomix.journal::<i64>(path, retention(bytes)).await);
        let (growing, full) = (growing.await?, full.await?);
        growing.append(&1).await?;
        full.reader("r", Start::Now).await?;
        let last = (full.append(&1).await?, full.append(&2).await?).1;
        atomix.long("/sum").await?.set(1).await?;
        atomix.map::<u32, String>("/ballast").await?.put(&0, &"x".repeat(400_000)).await?;
        assert_eq!(growing.append(&2).await, not_done(NotDone::OverQuota));
        assert_eq!(growing.reader("new", Start::Now).await.map(drop), not_done(NotDone::OverQuota));

        let later = cluster.client().await?;
        let reader = later.journal::<i64>("/full", retention(66)).await?.reader("r", Start::Now).await?;
        let sum = later.long("/sum").await?;
        let add_up = async |txn, page: Page<i64>| {
            sum.within(&txn).add(page.items.iter().map(|item| item.value).sum());
            Ok(())
        };
        assert_eq!(reader.process(add_up).await?, last);
        let append = async {
            sleep(SECOND).await;
            full.append(&4).await
        };
        let (processed, appended) = tokio::try_join!(reader.process(add_up), append)?;
        assert_eq!((processed, sum.get().await?), (appended, 8), "{limit}");
        reader.advance(reader.rewind(Start::Beginning).await?, appended).await?;
        assert_eq!(full.trim(appended).await?, 2);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn read_permission_allows_following_but_not_moving_a_named_reader() -> Test {
    let cluster = Cluster::dev(1).await?;
    let atomix = cluster.client().await?;
    let journal = atomix.journal::<u32>("/j", retention(9_000)).await?;
    journal.reader("r", Start::Now).await?;
    let (permissions, secret) = (atomix.permissions().await?, new_token()?);
    permissions.add_token("guest", &secret).await?;
    let rules = [Rule::new("anonymous", Right::Manage, "/"), Rule::new("guest", Right::Read, "/")];
    permissions.add_all(rules.to_vec()).await?;

    let guest = cluster.client_builder().token(secret).connect(cluster.addresses()).await?;
    assert!(guest.journal::<u32>("/other", retention(9_000)).await.is_err());
    let theirs: DistributedJournal<u32> = guest.get("/j").await?;
    let mut follower = theirs.follow(Start::Now).await?;
    let append = async {
        sleep(SECOND).await;
        journal.append(&7).await
    };
    let (item, position) = tokio::try_join!(follower.next(), append)?;
    assert_eq!((item.position, item.value), (position, 7));
    let reader = theirs.existing_reader("r");
    let results = [
        theirs.append(&8).await.map(drop),
        theirs.trim(position).await.map(drop),
        theirs.set_retention(retention(64)).await,
        theirs.reader("new", Start::Now).await.map(drop),
        reader.advance(reader.read().await?.after, position).await,
        reader.rewind(Start::Now).await.map(drop),
        reader.remove().await.map(drop),
    ];
    assert_eq!(results, [(); 7].map(|()| not_done(NotDone::Forbidden)));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_held_upgrade_enables_no_journal_and_can_be_rolled_back() -> Test {
    let level = Arc::new(AtomicU16::new(0));
    let chosen = level.clone();
    let servers = Cluster::dev(1).configure(move |_, server| {
        let level = chosen.load(Ordering::Relaxed);
        server.registry(|registry| registry.as_of("std/journal", level)).hold_upgrades(Hold::UntilFinished)
    });
    let mut cluster = servers.await?;
    let atomix = cluster.client().await?;
    let starts = atomix.long("/starts").await?;
    starts.set(0).await?;
    for (count, next) in (1..).zip([u16::MAX, 0, u16::MAX]) {
        level.store(next, Ordering::Relaxed);
        cluster.stop(0).await?;
        cluster.restart(0).await?;
        let error = atomix.journal::<u32>("/j", retention(9_000)).await.unwrap_err();
        assert!(
            matches!(error, Error::Resource(ResourceError::UnknownKind(_))) && error.is_not_done(),
            "{error}"
        );
        assert_eq!(starts.add_and_get(1).await?, count);
    }
    atomix.upgrade(UpgradeAction::Finish).await?;
    atomix.journal::<u32>("/j", retention(9_000)).await?.append(&1).await?;
    Ok(())
}
