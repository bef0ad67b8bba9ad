//! Tests the entry numbers of a cluster in virtual time, and the calls that wait for such a number.

#![cfg(all(unix, feature = "tcp", feature = "file", feature = "variables"))]

use std::time::Duration;

use atomix::permissions::{PATH, Permissions};
use atomix::{Cluster, Consistency, Index};
use atomix_client::Backup;
use atomix_protocol::envelope::Envelope;
use tokio::time::timeout;

type Test<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const LIMIT: Duration = Duration::from_secs(5);

/// Writes to the cluster, and returns the number of an entry that includes the write.
async fn write(cluster: &Cluster) -> Test<Index> {
    let atomix = cluster.client().await?;
    atomix.value::<u32>("/value").await?.set(&1).await?;
    let query = Envelope::Exists("/value".into()).encode();
    Ok(atomix.session().await?.query(query, Consistency::Linearizable).await?.index)
}

/// Returns the number of the copy that a local read gets, or `None` if the read keeps waiting.
async fn read_from(cluster: &Cluster, server: usize, number: Index) -> Option<Index> {
    let reader = cluster.replica(server).expect("it runs").local_reader();
    let read = timeout(LIMIT, reader.read_from::<Permissions>(PATH, number)).await;
    Some(read.ok()?.expect("it has a copy").index())
}

#[tokio::test(start_paused = true)]
async fn l33_numbers_in_virtual_time_exceed_32_bits_and_ignore_the_real_date() -> Test {
    // The milliseconds from the start of 2026 to the cluster's fixed date.
    const FIRST: u64 = 32_774_400_000;
    for servers in [1, 3] {
        let number = write(&Cluster::dev(servers).await?).await?;
        assert!((FIRST..FIRST + 60_000).contains(&number.0), "{number}");
    }
    Ok(())
}

/// An application may have kept such a number from the cluster that this one replaced.
#[tokio::test(start_paused = true)]
async fn l33_a_read_or_backup_does_not_wait_for_a_number_that_was_skipped() -> Test {
    let cluster = Cluster::dev(1).await?;
    let written = write(&cluster).await?;
    let skipped = Index(written.0 / 2);
    assert!(read_from(&cluster, 0, skipped).await >= Some(written));
    Backup::begin(cluster.transport(), &cluster.addresses()[0], skipped, LIMIT).await?;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn l33_a_local_read_never_returns_older_state_after_a_restore() -> Test {
    let folder = tempfile::tempdir()?;
    let (file, restored) = (folder.path().join("backup"), folder.path().join("restored"));
    let old = Cluster::dev(1).await?;
    let before = write(&old).await?;
    old.client().await?.save_backup(&file).await?;
    old.shutdown().await?;

    atomix::backup::restore(&file, restored.join("server-0"), |registry| registry)?;
    let cluster = Cluster::dev(1).data_dir(restored).await?;
    assert_eq!(cluster.client().await?.value::<u32>("/value").await?.get().await?, Some(1));
    let after = write(&cluster).await?;
    assert!(after > before);
    for reached in [before, after] {
        assert!(read_from(&cluster, 0, reached).await >= Some(after), "{reached}");
    }
    assert_eq!(read_from(&cluster, 0, after.plus(1_000)).await, None);
    Ok(())
}
