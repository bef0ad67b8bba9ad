//! Tests commands that have an idempotency key (M11).

use atomix_session::{Access, Action};

use super::*;
use crate::client::idempotency::{Finding, Keyable, KeyedRequest};
use crate::state::permissions::{PATH, Permissions};
use crate::wire::idempotency::{KEPT_FOR, Keyed, LEVEL, MOST_BYTES, NOTE_BYTES, Verdict, hash};
use crate::wire::permissions::{Add, Rule};

fn request(key: &str) -> KeyedRequest {
    KeyedRequest::new(&[key.as_bytes()], &[b"request"])
}

fn draw(request: &KeyedRequest, desk: &Handle<Desk>) -> Result<(Index, u64), ResourceError> {
    ready(desk.keyed(request).command(&Draw))
}

pub(super) fn bare() -> Bare {
    let levels = registry().kinds().into_iter().chain(registry().further_levels()).collect();
    Bare { levels, ..Bare::new() }
}

fn keyed(key: u32, note: Bytes, command: Option<Bytes>) -> Bytes {
    Keyed { key: hash([key.to_le_bytes()]), fingerprint: [2; 16], note, command, number: None }.encode("/a")
}

pub(super) fn verdict(bare: &mut Bare, command: &Bytes) -> Verdict {
    Verdict::decode(&bare.command(ADA, command)).unwrap().0
}

#[test]
fn m11_a_repeat_in_another_session_gets_the_first_index_and_reply() {
    let cluster = Loopback::new(registry());
    let session = cluster.session();
    let first = request("k");
    let drawn = draw(&first, &open_desk(&session, "/a")).unwrap();
    assert_eq!(first.finding(), Some(Finding::Recorded));
    cluster.expire(session.id());
    cluster.snapshot_and_restore(registry());

    let desk = open_desk(&cluster.session(), "/a");
    let repeat = request("k");
    assert_eq!(draw(&repeat, &desk), Ok(drawn));
    assert_eq!(repeat.finding(), Some(Finding::Replayed(Bytes::new())));
    assert_ne!(draw(&request("other"), &desk).unwrap().1, drawn.1);
    for _ in 0..3 {
        assert!(ready(desk.keyed(&request("sit")).command(&Sit)).unwrap().1);
    }
    assert_eq!(look(&desk).waiting, []);
}

#[test]
fn m11_a_key_shows_no_reply_to_another_request_resource_or_operation() {
    let session = Loopback::new(registry()).session();
    let desk = open_desk(&session, "/a");
    draw(&request("k"), &desk).unwrap();
    let other_request = KeyedRequest::new(&[b"k"], &[b"other"]);
    let (other_path, other_operation) = (request("k"), request("k"));
    assert!(draw(&other_request, &desk).unwrap_err().is_not_done());
    assert!(draw(&other_path, &open_desk(&session, "/b")).unwrap_err().is_not_done());
    assert!(ready(desk.keyed(&other_operation).command(&Sit)).unwrap_err().is_not_done());
    for request in [other_request, other_path, other_operation] {
        assert_eq!(request.finding(), Some(Finding::Reused));
    }
    assert!(look(&desk).seated.is_empty());
}

#[test]
fn m11_a_second_write_of_a_request_is_not_sent() {
    let cluster = Loopback::new(registry());
    let desk = open_desk(&cluster.session(), "/a");
    let request = request("k");
    draw(&request, &desk).unwrap();
    let before = cluster.applied().0;
    assert!(draw(&request, &desk).unwrap_err().is_unknown());
    assert_eq!(cluster.applied().0, before);
    assert!(ready(desk.command(&Sit)).unwrap().1, "a command outside the scope has no key");
}

#[test]
fn m11_a_write_at_a_deleted_resource_leaves_the_key_open() {
    let session = Loopback::new(registry()).session();
    let old = open_desk(&session, "/a");
    let drawn = draw(&request("before"), &old);
    ready(management::delete(&session, "/a", true)).unwrap();
    for (key, is_new) in [("before", false), ("after", true)] {
        let request = request(key);
        assert_eq!((draw(&request, &old), request.finding()), (Err(ResourceError::Deleted), None));
        let again = draw(&request, &open_desk(&session, "/a"));
        assert!(again.is_ok());
        assert_eq!(again != drawn, is_new);
    }
}

#[test]
fn m11_a_closed_key_takes_no_write() {
    let session = Loopback::new(registry()).session();
    let desk = open_desk(&session, "/a");
    let note = Bytes::from_static(b"note");
    let close = |key, path| ready(request(key).close(&*session, path, note.clone())).unwrap();
    assert_eq!(close("k", "/a"), Finding::Recorded);
    assert_eq!([close("k", "/a"), close("k", "/b")], [Finding::Noted(note.clone()), Finding::Reused]);
    let late = request("k");
    assert!(ready(desk.keyed(&late).command(&Sit)).unwrap_err().is_not_done());
    assert_eq!(late.finding(), Some(Finding::Noted(note.clone())));
    assert!(look(&desk).seated.is_empty());

    draw(&request("written"), &desk).unwrap();
    assert_eq!(close("written", "/a"), Finding::Applied);
}

#[test]
fn m11_only_a_transaction_that_is_done_leaves_a_record() {
    let session = Loopback::new(registry()).session();
    let desk = open_desk(&session, "/a");
    let commit = |request: &KeyedRequest, expected: &Desk| {
        ready(async {
            let txn = Transaction::new();
            txn.set_key(request);
            desk.within(&txn).require("look", &Look, expected);
            let is_seated = desk.within(&txn).effect("sit", &Sit);
            Ok::<_, TransactionError>((txn.commit().await?, is_seated.get()?))
        })
    };
    let empty = look(&desk);
    let first = request("k");
    first.set_note(Bytes::from_static(b"reads"));
    assert!(matches!(commit(&first, &Desk { seats: 9, ..empty.clone() }), Err(TransactionError::Unmet(_))));
    let done = commit(&first, &empty).unwrap();
    let repeat = request("k");
    assert_eq!(commit(&repeat, &empty), Ok(done), "although the condition holds no more");
    assert_eq!(repeat.finding(), Some(Finding::Replayed(Bytes::from_static(b"reads"))));
}

#[test]
fn m11_records_expire_in_steps_and_not_early() {
    let mut bare = bare();
    let without = bare.snapshot();
    let first = bare.index.next();
    let commands = Vec::from_iter((0..100).map(|key| keyed(key, Bytes::new(), None)));
    for command in &commands {
        assert_eq!(verdict(&mut bare, command), Verdict::Recorded);
    }
    // The time of an entry is its index.
    bare.index = Index(first.0 + KEPT_FOR.as_millis() as u64 - 2);
    assert_eq!(verdict(&mut bare, &commands[0]), Verdict::Noted(Bytes::new()));
    bare.index = Index(bare.index.0 + 1_000);
    bare.command(ADA, &Bytes::new());
    assert_ne!(bare.snapshot(), without);
    bare.command(ADA, &Bytes::new());
    assert_eq!(bare.snapshot(), without);
    assert_eq!(verdict(&mut bare, &commands[0]), Verdict::Recorded);
}

#[test]
fn m11_a_full_table_refuses_new_keys_and_keeps_the_old_ones() {
    // With this feature, the servers would drop the large notes. Old logs must replay without that.
    let registry = registry().as_of(Feature::NumberedWrites.name(), 0);
    let mut bare = Bare { registry, ..bare() };
    let instance = bare.desk(ADA, "/a");
    let sit = |key| keyed(key, Bytes::new(), Some(operation(instance, 1, &[])));
    assert_eq!(verdict(&mut bare, &sit(0)), Verdict::Recorded);
    let note = Bytes::from(vec![0; NOTE_BYTES]);
    for key in 1..=(MOST_BYTES / NOTE_BYTES) as u32 {
        assert_eq!(verdict(&mut bare, &keyed(key, note.clone(), None)), Verdict::Recorded);
    }
    assert_eq!(verdict(&mut bare, &sit(9_999)), Verdict::Full);
    assert!(matches!(verdict(&mut bare, &sit(0)), Verdict::Replayed(..)));
    assert_eq!(desk(&bare, ADA, instance).waiting, []);
    bare.index = Index(bare.index.0 + KEPT_FOR.as_millis() as u64);
    assert_eq!(verdict(&mut bare, &sit(9_999)), Verdict::Recorded);
}

#[test]
fn m11_a_key_needs_the_rights_of_its_command() {
    let registry = registry().with::<Permissions>();
    let mut bare = Bare { levels: registry.kinds().into_iter().collect(), registry, ..Bare::new() };
    let opened = bare.open(ADA, PATH, Permissions::KIND, Sharing::Own);
    let OpenReply::Opened { instance, .. } = opened else { panic!("{opened:?}") };
    let rules = vec![
        Rule::new("operator", Right::Manage, "/"),
        Rule::new("writer", Right::Write, "/a"),
        Rule::new("reader", Right::Read, "/a"),
    ];
    let add = envelope::Operation { instance, number: Add::NUMBER };
    bare.command(ADA, &Envelope::encode_operation(&add, &Add { rules }).unwrap());
    let [a, b] = ["/a", "/b"].map(|path| bare.desk(ADA, path));
    let allowed = |command: Option<Bytes>| {
        let command = keyed(1, Bytes::new(), command);
        ["writer", "reader"].map(|client| bare.registry.allows(client, Action::Command(ADA, &command)))
    };
    assert_eq!(allowed(Some(operation(a, 1, &[]))), [true, false]);
    assert_eq!(allowed(Some(operation(b, 1, &[]))), [false, false]);
    assert_eq!(allowed(None), [true, false]);
    assert_eq!(allowed(Some(keyed(2, Bytes::new(), None))), [false, false], "keys don't nest");
}

#[test]
fn m11_a_reader_leaves_no_record() {
    let mut bare = bare();
    let without = bare.snapshot();
    let commit = wire::transaction::Commit { conditions: Vec::new(), effects: Vec::new() };
    assert_eq!(verdict(&mut bare, &keyed(1, Bytes::new(), Some(commit.encode("/a")))), Verdict::NotRecorded);
    assert_eq!(bare.snapshot(), without);
}

#[test]
fn m11_an_earlier_server_refuses_a_key_alike_or_stops() {
    let desk = open_desk(&Loopback::new(registry().as_of(LEVEL, 0)).session(), "/a");
    let request = request("k");
    let result = ready(desk.keyed(&request).command(&Sit));
    assert!(matches!(result, Err(ResourceError::NotUnderstood { .. })), "{result:?}");
    assert_eq!((request.finding(), look(&desk).seated.len()), (Some(Finding::Unsupported), 0));

    let command = keyed(1, Bytes::new(), None);
    let earlier = |bare| Bare { registry: registry().as_of(LEVEL, 0), ..bare };
    assert_eq!(earlier(Bare::new()).command(ADA, &command), Bare::new().command(ADA, &command));
    let apply = std::panic::AssertUnwindSafe(|| earlier(bare()).command(ADA, &command));
    assert!(std::panic::catch_unwind(apply).is_err());
}

#[test]
fn m11_golden_bytes() {
    assert_eq!(hash([b"a"])[..4], [174, 97, 33, 200]);
    let mut bare = bare();
    let instance = bare.desk(ADA, "/a");
    let without = bare.snapshot();
    let note = Bytes::from_static(b"n");
    let command = Some(operation(instance, 1, &[]));
    let command =
        Keyed { key: [1; 16], fingerprint: [2; 16], note: note.clone(), command, number: None }.encode("/a");
    let wire = [&b"\x01\x02/a\x0a(receipts)\x27"[..], &[1; 16], &[2; 16], b"\x01n\x01\x03\x02\x65\x01\x00"];
    assert_eq!(command, wire.concat());
    assert_eq!(bare.command(ADA, &command)[..], [62, 0, 0, 1]);
    assert_eq!(bare.command(ADA, &command)[..], [62, 2, 102, 1, b'n', 0, 1]);
    let verdicts = [
        (1, Verdict::NotRecorded),
        (3, Verdict::Noted(note)),
        (4, Verdict::Applied),
        (5, Verdict::Reused),
        (6, Verdict::Full),
        (7, Verdict::Deleted),
        (8, Verdict::StaleNumber),
        (9, Verdict::NeedsNumber),
    ];
    for (tag, verdict) in verdicts {
        assert_eq!(verdict.encode(&[])[..2], [62, tag]);
    }
    let snapshot = bare.snapshot();
    let subject = hash([b"\x02/a\x04desk\x01\x01"]);
    let records = [&[1][..], &[1; 16], &[2; 16], &subject, b"\x66\x66\x01n\x01\x02\x00\x01"].concat();
    let has = |snapshot: &Bytes, part: &[u8]| snapshot.windows(part.len()).any(|window| window == part);
    assert!(has(&snapshot, &records) && has(&snapshot, b"receipts") && !has(&without, b"receipts"));
    assert_eq!(bare.restored(snapshot.clone()).unwrap().snapshot(), snapshot);
}
