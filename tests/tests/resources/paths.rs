//! Checks that a resource of any type is listed under the path that its handle reports.

use atomix::{Cluster, Error, QueueSettings};

#[tokio::test(start_paused = true)]
async fn each_handle_names_the_path_under_which_it_is_listed() -> Result<(), Error> {
    let cluster = Cluster::dev(1).await?;
    let atomix = cluster.client().await?;
    macro_rules! check {
        ($($method:ident $(<$($type:ty),*>)? ($($argument:expr)?);)*) => {$(
            let path = concat!("/all/", stringify!($method));
            let handle = atomix.$method$(::<$($type),*>)?(path $(, $argument)?).await?;
            assert_eq!(handle.path(), path);
            assert!(atomix.keys("/all").await?.iter().any(|listed| listed.path == path), "{path}");
        )*};
    }
    check! {
        map<u8, u8>();
        set<u8>();
        multimap<u8, u8>();
        queue<u8>();
        task_queue<u8>(QueueSettings::default());
        lock();
        election();
        shards<()>(4);
        group<()>();
        read_write_lock();
        semaphore(2);
        barrier(2);
        latch(2);
        rate_limiter(atomix::Rate::per_second(1));
        topic<u8>();
        journal<u8>(atomix::Retention::new(std::time::Duration::from_secs(1), 64, atomix::WhenFull::Reject));
        bus();
        value<u8>();
        long();
        ids();
    }
    Ok(())
}
