//! Tests multiple handles to a group in one client, canceled calls, and clients that don't watch the members.

use super::*;

fn data_of(group: &Texts) -> Vec<String> {
    ready(group.members()).unwrap().iter().map(|member| member.data().unwrap()).collect()
}

#[test]
fn a_membership_lasts_as_long_as_a_handle_that_has_joined() {
    let loopback = loopback();
    let session = loopback.session();
    let (looking, first, second) = (open(&session), open(&session), open(&session));
    _ = ready(first.join()).unwrap();
    _ = ready(second.join()).unwrap();
    let mut left = pin!(looking.left());
    drop(first);
    assert!(poll(&mut left).is_pending() && data_of(&looking).len() == 1);
    drop(second);
    assert!(poll(&mut left).is_ready() && data_of(&looking).is_empty());
}

#[test]
fn a_handle_of_an_earlier_membership_does_not_keep_the_next_one() {
    let loopback = loopback();
    let session = loopback.session();
    let first = open(&session);
    _ = ready(first.join()).unwrap();
    assert_eq!(ready(open(&session).leave()), Ok(true));
    _ = ready(open(&session).join()).unwrap();
    assert_eq!(data_of(&first), [""; 0]);
}

#[test]
fn serving_through_another_handle_keeps_the_membership() {
    let loopback = loopback();
    let session = loopback.session();
    let watching = open(&loopback.session());
    let serving = open(&session).serve(doubling(&Arc::default()));
    _ = ready(open(&session).join()).unwrap();
    assert_eq!(data_of(&watching).len(), 1);
    drop(serving);
    assert_eq!(data_of(&watching).len(), 0);
}

#[test]
fn a_dropped_join_does_not_take_back_a_pending_one() {
    let loopback = loopback();
    let session = loopback.session();
    let (first, second) = (open(&session), open(&session));
    let pending = first.join();
    drop(second.join());
    _ = ready(pending).unwrap();
    assert_eq!(data_of(&first).len(), 1);
    ready(first.leave()).unwrap();
    drop((first.join(), second.join()));
    assert_eq!(data_of(&first).len(), 0);
}

#[test]
fn a_recovery_brings_back_the_last_data() {
    type Change = fn(&Texts);
    let changes: [(Change, &str); 4] = [
        (|group| ready(group.set_data(&"awaited".into())).unwrap(), "awaited"),
        (|group| drop(group.set_data(&"dropped".into())), "dropped"),
        (|group| drop(group.set_data(&"x".repeat((1 << 20) - 50))), "first"),
        (
            |group| {
                let (early, late) = (group.set_data(&"early".into()), group.set_data(&"late".into()));
                assert_eq!((ready(late), ready(early)), (Ok(()), Ok(())));
            },
            "late",
        ),
    ];
    for (change, expected) in changes {
        let loopback = loopback();
        let client = loopback.recovering();
        let session: Arc<dyn Session> = client.clone();
        let group = open(&session);
        _ = ready(group.join_with(&"first".into())).unwrap();
        change(&open(&session));
        loopback.expire(client.id());
        let mut recovery = pin!(client.follow(loopback.session()));
        let mut rounds = 0..1_000;
        while poll(&mut recovery).is_pending() {
            assert!(rounds.next().is_some(), "the client never recovers");
            loopback.advance(Duration::from_millis(100));
        }
        assert_eq!(data_of(&group), [expected]);
    }
}

#[test]
fn a_persistent_member_that_left_between_two_sessions_is_removed_by_the_next_leave() {
    let loopback = loopback();
    let client = loopback.recovering();
    let group = open(&(client.clone() as Arc<dyn Session>));
    _ = ready(group.join_as("x", &String::new())).unwrap();
    loopback.expire(client.id());
    assert!(ready(group.leave()).unwrap_err().is_not_done());
    loopback.recover(&client);
    assert_eq!(ready(group.members()).unwrap()[0].status(), Status::Dead);
    assert_eq!((ready(group.leave()), data_of(&group).len()), (Ok(true), 0));
}

#[test]
fn a_silent_client_that_does_not_follow_the_members_delays_nothing() {
    type Look = fn(&Texts) -> Vec<GroupMember<String>>;
    let looks: [Look; 5] = [
        |_| Vec::new(),
        |group| ready(group.members()).unwrap(),
        |group| ready(group.view()).unwrap().all().unwrap(),
        |group| ready(group.on_change()).map(|_| Vec::new()).unwrap(),
        |group| vec![ready(group.join()).unwrap()],
    ];
    // The larger data takes several pages.
    for (look, bytes) in looks.into_iter().flat_map(|look| [(look, 1), (look, 100_000)]) {
        let loopback = loopback();
        let others = [0; 2].map(|_| open(&loopback.session()));
        others.iter().for_each(|other| drop(ready(other.join_with(&"x".repeat(bytes))).unwrap()));
        let session = loopback.session();
        let bystander = open(&session);
        let service = open(&loopback.session());
        assert_eq!(data_of(&bystander).len(), 2);
        let _list = look(&bystander);
        loopback.mute(session.id());
        _ = ready(service.join()).unwrap();
        ready(service.set_data(&"new".into())).unwrap();
        assert_eq!(ready(service.leave()), Ok(true));
    }
}

#[tokio::test]
async fn a_view_for_each_request_shares_one_copy_until_the_second_ends() {
    let loopback = loopback();
    let session = loopback.session();
    let service = open(&loopback.session());
    let group = open(&session);
    for request in 1..=20 {
        let before = loopback.applied().0;
        drop(group.view().await.unwrap());
        assert_eq!(loopback.applied().0 > before, request <= 8, "request {request}");
    }
    loopback.advance(Duration::from_secs(1));
    tokio::task::yield_now().await;
    loopback.mute(session.id());
    _ = ready(service.join()).unwrap();
}

#[test]
fn each_copy_of_the_members_remembers_a_change() {
    let loopback = loopback();
    let (group, other) = (open(&loopback.session()), open(&loopback.session()));
    let first = ready(group.view()).unwrap();
    _ = ready(other.join()).unwrap();
    let clone = first.clone();
    let later = ready(group.view()).unwrap();
    assert_eq!((ready(first.changed()), ready(clone.changed())), (Ok(()), Ok(())));
    assert!(poll(&mut pin!(first.changed())).is_pending() && poll(&mut pin!(later.changed())).is_pending());
    assert_eq!(ready(delete(&loopback.session(), "/group", true)), Ok(Deleted::Gone));
    assert!(ready(first.changed()).is_err() && first.end().is_some());
}

#[test]
fn every_duration_may_be_the_largest() {
    let loopback = loopback();
    let session = loopback.session();
    let watching = open(&loopback.session());
    let group = open(&session).forget_after(Duration::MAX);
    _ = ready(group.join_as("x", &String::new())).unwrap();
    let member = ready(watching.members()).unwrap().remove(0);
    let scheduled = ready(member.schedule(Duration::MAX, &Double(1))).unwrap();
    loopback.expire(session.id());
    loopback.advance(Duration::from_secs(1 << 30));
    assert_eq!((data_of(&watching).len(), ready(scheduled.cancel())), (1, Ok(true)));
}
