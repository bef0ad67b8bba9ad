//! Replicas, changes of members, recovery, backups, and calls without async code.

use std::sync::Arc;

use atomix::admin::{Change, ManageAction, ManageOutcome, manage};
use atomix::{
    Atomix, ClientState, DirectoryProblem, DistributedMap, Error, Join, MemberKind, Replica, SessionEnd, Status,
    Transport, WatchEnd, cluster_status, parse_addresses,
};
use atomix_storage::MemoryStorage;
use atomix_transport::MemoryNetwork;
use compat_shop::DistributedStock;

use crate::{MS, Result, address, dev, until};

/// A client loses its session because its only thread stands still. Its handles go on in the next one.
pub async fn recover() -> Result {
    let cluster = dev(1).await?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let connecting = Atomix::builder().recover().session_timeout(2000 * MS).connect(cluster.addresses());
    let atomix = runtime.spawn(connecting).await??;
    let mut states = atomix.states();
    let first = atomix.session().await?.id();
    let map = atomix.map::<String, u32>("/map").await?;
    let (view, mut changes) = (map.view().await?, map.watch().await?);
    let group = atomix.group::<String>("/group").await?;
    _ = group.join_with(&"ada".into()).await?;
    let mut elections = atomix.election("/election").await?.on_election().await?;
    let leadership = elections.next().await?;

    let (thaw, frozen) = std::sync::mpsc::channel::<()>();
    runtime.spawn(async move { frozen.recv() });
    let other = cluster.client().await?;
    let between = other.election("/election").await?.on_election().await?.next().await?;
    assert!(leadership.valid_for().is_zero());
    other.map::<String, u32>("/map").await?.put("missed", &1).await?;
    drop(thaw);

    states.wait_for(|state| matches!(state, ClientState::Recovering { guards: 1 })).await?;
    assert!(map.put("a", &1).await.is_err_and(|error| error.is_not_done()));
    drop(leadership);
    states.wait_for(|state| matches!(state, ClientState::Connected { session } if *session != first)).await?;
    assert_eq!(atomix.session_end(), Some(SessionEnd::Expired));
    assert_eq!(changes.next().await, Err(WatchEnd::SessionEnded));
    map.put("a", &2).await?;
    view.refresh().await?;
    assert_eq!(view.get("missed")?, Some(1));
    until(async || group.members().await.is_ok_and(|members| members.len() == 1)).await;
    let epoch = between.epoch();
    drop(between);
    assert!(elections.next().await?.epoch() > epoch);

    atomix.close().await?;
    states.wait_for(|state| *state == ClientState::Ended).await?;
    runtime.shutdown_background();
    Ok(cluster.shutdown().await?)
}

pub async fn members() -> Result {
    let data = tempfile::tempdir()?;
    let [one, two, three] = [address(), address(), address()];
    let builder = |address: &str, folder: &str| {
        Replica::builder(address)
            .data_dir(data.path().join(folder))
            .heartbeat(100 * MS)
            .election_timeout(1000 * MS, 2000 * MS)
            .lease_reads(500 * MS)
            .session_timeout(10_000 * MS)
            .longest_session_timeout(60_000 * MS)
            .recover()
    };
    let first = builder(&one, "1").bootstrap([one.as_str()]).await?;
    first.ready().await?;
    assert_eq!(first.address().to_string(), one);
    let twice = builder(&two, "1").bootstrap([two.as_str()]).await;
    assert!(matches!(twice, Err(Error::DataDirectory { problem: DirectoryProblem::InUse, .. })));

    let atomix =
        Atomix::builder().connect_timeout(30_000 * MS).operation_timeout(30_000 * MS).connect([one.as_str()]).await?;
    let map = atomix.map::<u32, u32>("/map").await?;
    map.put(&1, &1).await?;

    let second = builder(&two, "2").join([one.as_str()]).await?;
    second.statuses().wait_for(|status| status.votes && !status.joint).await?;
    let third = builder(&three, "3").member_kind(MemberKind::Learner).priority(0).join([one.as_str()]).await?;
    third.ready().await?;
    let status: Status = cluster_status(one.as_str()).await?;
    assert!(status.is_ready() && status.role == "leader");
    let kinds: Vec<MemberKind> = status.members.iter().map(|member| member.kind).collect();
    assert_eq!(kinds, [MemberKind::Voter, MemberKind::Voter, MemberKind::Learner]);

    let servers = parse_addresses([format!("{one}, {two},{three}")])?;
    let ask = async |action| manage(servers.clone(), action, 30_000 * MS).await;
    let (old, new) = (status.members[0].id, status.members[2].id);
    let change =
        Change { expected: status.configuration_index, set_kind: vec![(new, MemberKind::Voter)], ..Change::default() };
    until(async || matches!(ask(ManageAction::Plan(change.clone())).await, Ok(ManageOutcome::Planned(_)))).await;
    until(async || matches!(ask(ManageAction::Change(change.clone())).await, Ok(ManageOutcome::Changed(_)))).await;
    assert_eq!(ask(ManageAction::Transfer(Some(new))).await?, ManageOutcome::Transferred(new));
    let change = Change {
        expected: cluster_status(three.as_str()).await?.configuration_index,
        remove: vec![old],
        ..Change::default()
    };
    assert!(
        matches!(ask(ManageAction::Change(change)).await?, ManageOutcome::Changed(now) if now.voters().count() == 2)
    );
    first.shutdown().await?;

    // The session outlives the only server that its client was started with.
    assert_eq!(map.put(&1, &2).await?, Some(1));
    assert_eq!(second.atomix().map::<u32, u32>("/map").await?.get(&1).await?, Some(2));
    atomix.close().await?;
    second.shutdown().await?;
    third.shutdown().await?;

    // Another transport, and another storage.
    let network: Arc<dyn Transport> = Arc::new(MemoryNetwork::new());
    let builder = Replica::builder("one").transport(network.clone()).storage(Box::new(MemoryStorage::new()));
    let replica = builder.bootstrap(["one"]).await?;
    let atomix = Atomix::builder().transport(network).read_from("one").connect(["one"]).await?;
    assert_eq!(atomix.long("/long").await?.increment_and_get().await?, 1);
    Ok(replica.shutdown().await?)
}

pub async fn backup() -> Result {
    let data = tempfile::tempdir()?;
    let (old, file, new) = (data.path().join("old"), data.path().join("backup"), data.path().join("new"));
    let cluster = dev(3).data_dir(&old).registry(compat_shop::register).await?;
    let atomix = cluster.client().await?;
    atomix.get::<DistributedStock>("/stock").await?.add("tea".into(), 3).await?;
    let guard = atomix.lock("/lock").await?.lock().await?;
    let (token, id) = (guard.token(), atomix.ids("/ids").await?.next_id().await?);
    guard.unlock().await?;
    let index = atomix.save_backup(&file).await?.index();
    atomix.get::<DistributedStock>("/stock").await?.add("tea".into(), 1).await?;
    atomix.close().await?;
    cluster.shutdown().await?;

    let cluster = atomix::Cluster::dev(3).data_dir(&old).registry(compat_shop::register).await?;
    assert_eq!(cluster.client().await?.get::<DistributedStock>("/stock").await?.left("tea".into()).await?, 4);
    cluster.shutdown().await?;

    assert_eq!(atomix::restore(&file, &new, compat_shop::register)?.index, index);
    assert!(matches!(atomix::restore(&file, &new, compat_shop::register), Err(Error::Settings(_))));
    let address = address();
    let builder = Replica::builder(address.as_str()).data_dir(&new).registry(compat_shop::register);
    let replica = builder.snapshot_log_bytes(1 << 20).segment_bytes(1 << 20).bootstrap([address.as_str()]).await?;
    replica.ready().await?;
    let atomix = replica.atomix();
    assert_eq!(atomix.get::<DistributedStock>("/stock").await?.left("tea".into()).await?, 3);
    assert!(atomix.lock("/lock").await?.lock().await?.token() > token);
    assert_ne!(atomix.ids("/ids").await?.next_id().await?, id);
    replica.shutdown().await?;
    assert!(atomix::inspect::directory(&new)?.report()?.findings.is_empty());
    Ok(())
}

pub fn blocking() -> Result {
    let runtime = tokio::runtime::Runtime::new()?;
    let cluster = runtime.block_on(dev(1).into_future())?;

    let atomix = Atomix::connect(cluster.addresses()).join()?;
    let map: DistributedMap<String, String> = atomix.map("/reports").join()?;
    let guard = atomix.lock("/jobs/nightly").join()?.lock().join()?;
    map.fenced(&guard).put("nightly", "done").join()?;
    guard.unlock().join()?;
    assert_eq!(map.get("nightly").join()?.as_deref(), Some("done"));
    atomix.close().join()?;
    Ok(runtime.block_on(cluster.shutdown())?)
}
