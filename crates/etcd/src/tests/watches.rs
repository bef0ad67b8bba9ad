//! Tests the order of watch events, progress notifications, and the ways in which watches end.

use tonic::Code;

use super::*;

fn revisions(response: &WatchResponse) -> Vec<i64> {
    response.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision).collect()
}

// Rule: K3
#[tokio::test(start_paused = true)]
async fn progress_follows_all_events_of_a_watch_that_catches_up() {
    let (_cluster, [TestGateway { etcd, .. }]) = &start().await;
    for _ in 0..12 {
        etcd.put("a", vec![0; 100_000]).await;
    }
    let mut watching = etcd.watch(2).await.unwrap();
    watching.ask_for_progress();
    assert!(watching.next().await.created);
    let mut seen = Vec::new();
    let progress = loop {
        match watching.next().await {
            progress if progress.events.is_empty() => break progress,
            response => seen.push(revisions(&response)),
        }
    };
    assert!(seen.iter().all(|revisions| revisions.len() <= 3), "a response has about 256 KiB: {seen:?}");
    assert_eq!(seen.concat(), Vec::from_iter(2..=13), "the events before the progress");
    assert_eq!((progress.watch_id, revision(progress.header)), (-1, 13));
}

#[tokio::test(start_paused = true)]
async fn a_watch_catches_up_across_many_changes_of_other_keys() {
    let (_cluster, [TestGateway { etcd, .. }]) = &start().await;
    // One search looks at 4,096 changes.
    for _ in 0..42 {
        etcd.put_many(100).await.unwrap();
    }
    let written = etcd.put("b", "").await;
    let request = WatchCreateRequest {
        key: "b".into(),
        range_end: "c".into(),
        start_revision: 2,
        ..Default::default()
    };
    let mut watching = etcd.watch_with(request).await.unwrap();
    assert!(watching.next().await.created);
    assert_eq!(revisions(&watching.next().await), [written]);
}

// Rule: K2
#[tokio::test(start_paused = true)]
async fn each_change_in_a_range_wakes_its_watch() {
    let (_cluster, [TestGateway { etcd, .. }]) = &start().await;
    let request = WatchCreateRequest { key: "b".into(), range_end: "d".into(), ..Default::default() };
    let mut watching = etcd.watch_with(request).await.unwrap();
    assert!(watching.next().await.created);
    for (key, is_inside) in [("a", false), ("b", true), ("d", false), ("c", true)] {
        let written = etcd.put(key, "").await;
        let mut seen = Vec::new();
        loop {
            watching.ask_for_progress();
            let response = watching.next().await;
            seen.extend(revisions(&response));
            if revision(response.header) == written {
                break;
            }
        }
        assert_eq!(seen, Vec::from_iter(is_inside.then_some(written)), "the event of {key}");
    }
}

// Rule: K3
#[tokio::test(start_paused = true)]
async fn progress_waits_for_the_start_of_a_watch() {
    let (_cluster, [TestGateway { etcd, .. }]) = &start().await;
    let mut watching = etcd.watch(3).await.unwrap();
    watching.ask_for_progress();
    assert!(watching.next().await.created);
    etcd.put("a", "").await;
    etcd.put("a", "").await;
    assert_eq!(revisions(&watching.next().await), [3]);
    assert_eq!(revision(watching.next().await.header), 3);
}

// Rule: K2
#[tokio::test(start_paused = true)]
async fn a_watch_may_begin_at_the_compacted_revision_but_not_before() {
    let (_cluster, [TestGateway { etcd, .. }]) = &start().await;
    etcd.put("a", "").await;
    let delete = DeleteRangeRequest { key: "a".into(), ..Default::default() };
    etcd.0.call::<DeleteRangeResponse>("/etcdserverpb.KV/DeleteRange", delete).await.unwrap();
    etcd.0
        .call::<HeaderOnly>("/etcdserverpb.KV/Compact", CompactionRequest { revision: 3, physical: true })
        .await
        .unwrap();
    let (mut early, mut exact) = (etcd.watch(2).await.unwrap(), etcd.watch(3).await.unwrap());
    assert!(early.next().await.created && exact.next().await.created);
    let ended = early.next().await;
    assert_eq!((ended.canceled, ended.compact_revision), (true, 3));
    assert_eq!(exact.next().await.events[0].kind, DELETE);
}

#[tokio::test(start_paused = true)]
async fn a_revision_is_split_only_for_a_watch_that_allows_fragments() {
    let (_cluster, [TestGateway { etcd, .. }]) = &start().await;
    for key in ["a", "b", "c"] {
        etcd.put(key, vec![0; 700_000]).await;
    }
    let delete = DeleteRangeRequest { key: "a".into(), range_end: "z".into(), prev_kv: true };
    let deleted: DeleteRangeResponse = etcd.0.call("/etcdserverpb.KV/DeleteRange", delete).await.unwrap();
    assert_eq!(deleted.prev_kvs.len(), 3);
    let mut watching = etcd.watch(i64::MAX).await.unwrap();
    watching.next().await;
    for (fragment, expected) in [(false, &[(3, false)][..]), (true, &[(1, true), (1, true), (1, false)])] {
        let range_end = "\0".into();
        watching.create(WatchCreateRequest {
            range_end,
            start_revision: 5,
            prev_kv: true,
            fragment,
            ..Default::default()
        });
        assert!(watching.next().await.created);
        for part in expected {
            let response = watching.next().await;
            assert_eq!((response.events.len(), response.fragment), *part);
        }
    }
}

#[tokio::test]
async fn a_stop_ends_streams_with_an_error_after_which_clients_move() {
    let (_cluster, Listening { etcd, gateway }) = Listening::start().await;
    let mut watching = etcd.watch(0).await.unwrap();
    watching.next().await;
    let ((), ended) = tokio::join!(gateway.stop(), watching.try_next());
    assert_eq!(ended.unwrap_err().code(), Code::Unavailable);
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_resumes_after_any_revision_that_it_has_reported_loses_nothing() {
    let (_cluster, [TestGateway { etcd, .. }]) = &start().await;
    // Each deletion has several events in one revision.
    let mut last = 0;
    for round in 0..3 {
        for key in ["a", "b", "c"] {
            etcd.put(key, vec![round; 200_000]).await;
        }
        let delete = DeleteRangeRequest { key: "a".into(), range_end: "z".into(), prev_kv: false };
        let deleted: DeleteRangeResponse = etcd.0.call("/etcdserverpb.KV/DeleteRange", delete).await.unwrap();
        last = revision(deleted.header);
    }
    // Returns the revisions of all events, and each position with the number of events before it.
    let read = async |start| {
        let mut watching = etcd.watch(start).await.unwrap();
        assert!(watching.next().await.created);
        let (mut seen, mut positions) = (Vec::new(), Vec::new());
        while positions.last().is_none_or(|(position, _)| *position < last) {
            watching.ask_for_progress();
            let response = watching.next().await;
            let events = revisions(&response);
            seen.extend(&events);
            positions.push((events.last().copied().unwrap_or(revision(response.header)), seen.len()));
        }
        (seen, positions)
    };
    let (all, positions): (Vec<i64>, _) = read(1).await;
    assert_eq!(all.len(), 18);
    let of_events = all.iter().map(|position| (*position, all.partition_point(|other| other <= position)));
    for (position, before) in positions.into_iter().chain(of_events).filter(|(position, _)| *position < last)
    {
        assert_eq!(read(position + 1).await.0, all[before..], "after {position}");
    }
}

#[tokio::test(start_paused = true)]
async fn progress_at_a_follower_is_not_below_the_callers_own_write() {
    let (cluster, doors) = start::<3>().await;
    let etcd = &doors[(cluster.leader().await.unwrap() + 1) % 3].etcd;
    let mut watching =
        etcd.watch_with(WatchCreateRequest { key: "quiet".into(), ..Default::default() }).await.unwrap();
    watching.next().await;
    for _ in 0..30 {
        let written = etcd.put("other", "").await;
        watching.ask_for_progress();
        assert_eq!(revision(watching.next().await.header), written);
    }
}
