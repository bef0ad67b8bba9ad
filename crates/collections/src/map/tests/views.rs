//! Tests of how views catch up, track unseen changes and report that they stopped updating.

use atomix_resource::stream::StreamEnd;
use atomix_resource::{View, management};

use super::streams::table;
use super::*;
use crate::map::table::Table;

#[test]
fn each_clone_remembers_the_changes_that_it_has_not_seen() {
    let map = table::<u8>(&loopback().session());
    ready(map.put("a", &0)).unwrap();
    let first = ready(map.view()).unwrap();
    assert!(poll_once(pin!(first.changed())).is_pending(), "the first read is no change");
    ready(map.put("a", &1)).unwrap();
    ready(map.put("a", &2)).unwrap();
    let second = first.clone();
    drop(first.changed());
    assert_eq!(ready(first.changed()), Ok(()));
    assert_eq!(
        (first.has_changed(), first.clone().has_changed(), second.has_changed()),
        (false, false, true)
    );

    let (mut one, mut other) = (pin!(first.changed()), pin!(first.changed()));
    assert!(poll_once(one.as_mut()).is_pending() && poll_once(other.as_mut()).is_pending());
    ready(map.clear()).unwrap();
    assert_eq!((ready(one), ready(other)), (Ok(()), Ok(())), "tasks that share a clone all wake");
}

#[test]
fn a_view_that_can_not_catch_up_says_so() {
    let ended = ResourceError::NotDone(NotDone::SessionEnded);
    for (event, end) in [("delete", ResourceError::Deleted), ("expire", ended.clone()), ("close", ended)] {
        let loopback = loopback();
        let session = loopback.session();
        let map = table::<u8>(&session);
        let view = ready(map.view()).unwrap();
        ready(map.put("a", &1)).unwrap();
        match event {
            "delete" => drop(ready(management::delete(&session, "/map", false)).unwrap()),
            "expire" => loopback.expire(session.id()),
            _ => loopback.close(session.id()),
        }
        assert_eq!(view.end(), Some(end.clone()), "{event}");
        let errors =
            [view.get("a").err(), view.contains_key("a").err(), view.len().err(), view.is_empty().err()];
        assert_eq!(errors, [(); 4].map(|()| Some(end.clone().into())), "{event}");
        assert_eq!(view.allowing_old().get("a"), Ok(Some(1)));
        assert_eq!(
            (ready(view.changed()), ready(view.changed())),
            (Ok(()), Err(StreamEnd::Ended)),
            "{event}"
        );
    }
}

#[test]
fn a_recovery_is_a_change_only_if_the_entries_differ() {
    let loopback = loopback();
    let client = loopback.recovering();
    let writer = table::<u8>(&loopback.session());
    ready(writer.put("a", &1)).unwrap();
    let view = ready(table::<u8>(&(client.clone() as Arc<dyn Session>)).view()).unwrap();
    for writes in [false, true] {
        loopback.expire(client.id());
        assert_eq!((view.end(), view.is_confirmed(), view.get("a")), (None, false, Ok(Some(1))));
        if writes {
            ready(writer.remove("a")).unwrap();
        }
        loopback.recover(&client);
        assert_eq!((view.has_changed(), view.is_empty(), view.is_confirmed()), (writes, Ok(writes), true));
    }
}

#[test]
fn a_view_fails_only_while_a_lost_guard_blocks_the_recovery() {
    let loopback = loopback();
    let client = loopback.recovering();
    ready(table::<u8>(&loopback.session()).put("a", &1)).unwrap();
    let view = ready(table::<u8>(&(client.clone() as Arc<dyn Session>)).view()).unwrap();
    let guard = client.guard();
    assert_eq!(view.contains_key("a"), Ok(true));
    loopback.expire(client.id());
    let blocked = ResourceError::NotDone(NotDone::SessionEnded);
    assert_eq!((view.contains_key("a"), view.end()), (Err(blocked.into()), None));
    assert_eq!(view.allowing_old().contains_key("a"), Ok(true));
    drop(guard);
    assert_eq!(view.contains_key("a"), Ok(true), "the client only waits for the cluster now");
    loopback.recover(&client);
    assert!(view.is_confirmed());
}

#[tokio::test]
async fn a_task_that_waits_for_a_change_learns_that_its_guard_blocks_the_recovery() {
    let loopback = loopback();
    let client = loopback.recovering();
    let view = table::<u8>(&(client.clone() as Arc<dyn Session>)).view().await.unwrap();
    let _guard = client.guard();
    loopback.expire(client.id());
    tokio::task::yield_now().await;
    assert!(!view.has_changed());
    client.set_overdue();
    tokio::task::yield_now().await;
    assert!(view.has_changed() && view.len().is_err());
}

#[tokio::test]
async fn a_view_that_has_missed_events_catches_up_although_no_task_waits() {
    let loopback = loopback();
    let slow = loopback.session();
    let writer = table::<String>(&loopback.session());
    let view = table::<String>(&slow).view().await.unwrap();
    loopback.mute(slow.id());
    for _ in 0..20 {
        writer.put("large", &"x".repeat(1_000_000)).await.unwrap();
    }
    writer.put("last", "small").await.unwrap();
    loopback.unmute(slow.id());
    assert!(!view.contains_key("last").unwrap() && !view.is_confirmed());
    tokio::task::yield_now().await;
    assert!(view.contains_key("last").unwrap() && view.is_confirmed());

    let session = Arc::downgrade(&slow);
    drop((view, slow));
    assert_eq!(session.strong_count(), 0, "the task does not keep the client");
    assert!(watches(&loopback).is_empty());
}

#[test]
fn the_changes_of_a_clearing_come_one_by_one_and_end_with_the_view() {
    let session = loopback().session();
    let map = table::<u8>(&session);
    for key in ["a", "b"] {
        ready(map.put(key, &1)).unwrap();
    }
    let handle = ready(Handle::<Table>::open(&session, "/map", &(), Sharing::Shared)).unwrap();
    let mut changes = ready(View::new(handle)).unwrap().changes().resubscribing();
    ready(map.clear()).unwrap();
    ready(management::delete(&session, "/map", false)).unwrap();
    for _ in 0..2 {
        assert_eq!(ready(changes.next()).unwrap().value().unwrap().now, None);
    }
    assert_eq!(ready(changes.next()), Err(StreamEnd::Ended));
}

#[test]
fn a_stream_of_a_view_has_the_changes_of_each_write() {
    let session = loopback().session();
    let map = table::<u8>(&session);
    let handle = ready(Handle::<Table>::open(&session, "/map", &(), Sharing::Shared)).unwrap();
    let view = ready(View::new(handle)).unwrap();
    let mut changes = view.changes();
    for value in 0..3 {
        ready(map.put("k", &value)).unwrap();
        assert_eq!(ready(changes.next()).map(|change| change.before.is_some()), Ok(value > 0));
    }
}
