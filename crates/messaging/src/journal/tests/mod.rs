//! Tests a journal's handles and its wire format. [`model`] checks the rules of its state.

mod model;

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use atomix_resource::management::delete;
use atomix_resource::{
    Bytes, Registry, Resource, ResourceError, Sequence, Session, Sharing, Transaction, TransactionError,
    is_shortage,
};
use atomix_testkit::loopback::{Loopback, ready, started};

use super::op::*;
use super::*;
use crate::register::loopback;

type Numbers = DistributedJournal<u64>;

const HOUR: Duration = Duration::from_secs(3_600);

/// Returns a retention with room for this many numbers below 128.
fn room_for(items: u64, when_full: WhenFull) -> Retention {
    Retention::new(HOUR, items * (ITEM_BYTES + 1), when_full)
}

fn open(session: &Arc<dyn Session>) -> Numbers {
    ready(Numbers::open(session, "/j", room_for(1_000, WhenFull::Reject))).unwrap()
}

fn poll<T>(future: Pin<&mut impl Future<Output = T>>) -> Poll<T> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

/// Returns the values that a follower has without waiting. It cancels the call that would wait.
fn arrived(follower: &mut Follower<u64>) -> Vec<u64> {
    let next = || match poll(pin!(follower.next())) {
        Poll::Ready(item) => Some(item.unwrap().value),
        Poll::Pending => None,
    };
    std::iter::from_fn(next).collect()
}

fn values(page: &Page<u64>) -> Vec<u64> {
    page.items.iter().map(|item| item.value).collect()
}

fn is_subscribed(loopback: &Loopback, session: &Arc<dyn Session>) -> bool {
    test_histories::State::<Journal>::read(&loopback.snapshot()).participations(session.id()) > 0
}

// Rule: L40
#[test]
fn a_follower_gets_each_item_once_across_lost_sessions() {
    let loopback = loopback();
    let client = loopback.recovering();
    let (journal, writer) = (open(&(client.clone() as Arc<dyn Session>)), open(&loopback.session()));
    ready(writer.append(&0)).unwrap();
    let mut follower = ready(journal.follow(Start::Now)).unwrap();
    for round in 0..3 {
        for value in 0..70 {
            ready(writer.append(&value)).unwrap();
            assert_eq!(arrived(&mut follower), [value], "round {round}");
        }
        loopback.expire(client.id());
        let last = ready(writer.append(&100)).unwrap();
        assert_eq!(arrived(&mut follower), []);
        loopback.recover(&client);
        assert_eq!((arrived(&mut follower), follower.position()), (vec![100], last));
    }
}

#[test]
fn waiting_readers_share_a_subscription_that_ends_when_nobody_reads() {
    let loopback = loopback();
    let session = loopback.session();
    let (journal, writer) = (open(&session), open(&loopback.session()));
    let mut followers = [(); 5].map(|()| ready(journal.follow(Start::Now)).unwrap());
    let before = loopback.applied().0;
    for value in 0..10 {
        ready(writer.append(&value)).unwrap();
        assert_eq!(followers.each_mut().map(arrived), [[value]; 5]);
    }
    assert!(
        loopback.applied().0.0 - before.0 <= 2 * 10 + 1,
        "an append, its acknowledgment and one subscription"
    );
    assert!(is_subscribed(&loopback, &session));
    for value in 0..WAKEUPS {
        ready(writer.append(&value)).unwrap();
    }
    assert!(!is_subscribed(&loopback, &session));
    assert_eq!(arrived(&mut followers[0]), Vec::from_iter(0..WAKEUPS.into()));
    assert!(is_subscribed(&loopback, &session));
    drop((journal, followers));
    assert!(!is_subscribed(&loopback, &session));
}

#[test]
fn a_waiting_reader_notices_a_rewind_a_removal_a_deletion_and_the_end_of_its_session() {
    let loopback = loopback();
    let session = loopback.session();
    let (journal, operator) = (open(&session), open(&loopback.session()));
    ready(journal.append(&7)).unwrap();
    let reader = ready(journal.reader("r", Start::Now)).unwrap();
    let waiting = started(reader.next_page());
    ready(operator.existing_reader("r").rewind(Start::Beginning)).unwrap();
    let page = ready(waiting).unwrap();
    assert_eq!(values(&page), [7]);

    ready(reader.advance(page.after, page.end())).unwrap();
    let waiting = started(reader.next_page());
    assert_eq!(ready(operator.existing_reader("r").remove()), Ok(true));
    assert_eq!(ready(waiting), Err(JournalError::NoSuchReader));

    let [mine, theirs] = [&journal, &operator].map(|journal| started(journal.next_page(Start::Now, 1)));
    loopback.close(session.id());
    assert!(matches!(ready(mine), Err(JournalError::Resource(ResourceError::NotDone(_)))));
    ready(delete(&loopback.session(), "/j", false)).unwrap();
    assert_eq!(ready(theirs), Err(ResourceError::Deleted.into()));
}

// Rule: L40
#[test]
fn a_new_journal_at_the_same_path_knows_no_earlier_position() {
    let loopback = loopback();
    let session = loopback.session();
    let old = open(&session);
    let empty = ready(old.status()).unwrap().newest;
    let txn = Transaction::new();
    let positions = Vec::from_iter((0..900).map(|_| old.within(&txn).append(&1)));
    ready(txn.commit()).unwrap();
    let last = positions[899].get().unwrap();
    ready(delete(&session, "/j", false)).unwrap();
    let new = open(&session);
    assert!(ready(new.append(&2)).unwrap() > last);
    for position in [empty, last] {
        assert_eq!(ready(new.read(position.into(), 1)), Err(JournalError::UnknownPosition { position }));
    }
}

// Rule: L41
#[test]
fn only_one_of_two_overlapping_instances_processes_a_page() {
    let loopback = loopback();
    let [slow, quick] = [(); 2].map(|()| {
        let session = loopback.session();
        let sums = ready(Numbers::open(&session, "/sums", room_for(9, WhenFull::Reject))).unwrap();
        (ready(open(&session).reader("r", Start::Beginning)).unwrap(), sums)
    });
    let journal = open(&loopback.session());
    // The handler's own failure doesn't matter either, because it may be due to the other instance's writes.
    for outcome in [Ok(()), Err(TransactionError::Resource(ResourceError::Unencodable))] {
        let last = [3, 4].map(|value| ready(journal.append(&value)).unwrap())[1];
        let (resume, paused) = tokio::sync::watch::channel(false);
        let overtaken = started(slow.0.process(async |txn, page| {
            slow.1.within(&txn).append(&(100 + page.items.len() as u64));
            paused.clone().wait_for(|is_resumed| *is_resumed).await.unwrap();
            outcome.clone()
        }));
        let processing = quick.0.process(async |txn, page| {
            quick.1.within(&txn).append(&values(&page).iter().sum());
            Ok(())
        });
        assert_eq!(ready(processing), Ok(last));
        resume.send_replace(true);
        assert_eq!(ready(overtaken), Ok(last));
    }
    assert_eq!(values(&ready(quick.1.read(Start::Beginning, 9)).unwrap()), [7, 7]);
}

#[test]
fn processing_continues_in_the_next_session_unless_a_handle_is_bound_to_the_last_one() {
    let loopback = loopback();
    let client = loopback.recovering();
    let journal = open(&(client.clone() as Arc<dyn Session>));
    let bound: Numbers = journal.handle.pinned().wrap();
    let reader = ready(journal.reader("r", Start::Now)).unwrap();
    let last = ready(journal.append(&1)).unwrap();
    let (first, attempts) = (client.id(), std::cell::Cell::new(0));
    let processing = started(reader.process(async |txn, _| {
        attempts.set(attempts.get() + 1);
        journal.within(&txn).append(&2);
        if client.id() == first {
            loopback.expire(first);
        }
        Ok(())
    }));
    loopback.recover(&client);
    assert_eq!((ready(processing), attempts.get()), (Ok(last), 2));
    assert_eq!(values(&ready(reader.read()).unwrap()), [2]);

    let processing = reader.process(async |txn, _| {
        bound.within(&txn).append(&3);
        Ok(())
    });
    assert!(ready(processing).unwrap_err().is_not_done());
}

#[test]
fn a_rejected_write_undoes_its_transaction_and_leaves_the_reader_in_place() {
    let session = loopback().session();
    let journal = open(&session);
    let small = ready(Numbers::open(&session, "/small", room_for(2, WhenFull::Reject))).unwrap();
    let reader = ready(journal.reader("r", Start::Now)).unwrap();
    (0..3).for_each(|value| _ = ready(journal.append(&value)).unwrap());
    let copy = async |txn: Transaction, page: Page<u64>| {
        page.items.iter().for_each(|item| _ = small.within(&txn).append(&item.value));
        Ok(())
    };
    let error = ready(reader.process(copy)).unwrap_err();
    let JournalError::Transaction(cause) = &error else { panic!("{error}") };
    assert_eq!((JournalError::of_transaction(cause), is_shortage(&error)), (Some(&JournalError::Full), true));
    assert_eq!((ready(reader.status()).unwrap().lag, ready(small.status()).unwrap().items), (3, 0));
    ready(reader.with_limit(2).process(copy)).unwrap();
    assert_eq!((ready(reader.status()).unwrap().lag, ready(small.status()).unwrap().items), (1, 2));
}

#[test]
fn an_item_that_does_not_decode_is_never_skipped_silently() {
    let session = loopback().session();
    let journal = open(&session);
    let texts: DistributedJournal<String> =
        ready(atomix_resource::open(&session, "/j", &None, Sharing::Shared)).unwrap();
    ready(journal.append(&1)).unwrap();
    let wrong = ready(texts.append("two")).unwrap();
    ready(journal.append(&3)).unwrap();
    let is_unreadable =
        |error| matches!(error, JournalError::Unreadable { position, .. } if position == wrong);

    let reader = ready(journal.reader("r", Start::Beginning)).unwrap();
    let page = ready(reader.read()).unwrap();
    assert_eq!((values(&page), page.remaining), (vec![1], 2));
    ready(reader.process(async |_, _| Ok(()))).unwrap();
    assert!(is_unreadable(ready(reader.process(async |_, _| Ok(()))).unwrap_err()));
    ready(reader.rewind(wrong.into())).unwrap();
    assert_eq!(values(&ready(reader.next_page()).unwrap()), [3]);

    let mut follower = ready(journal.follow(page.end().into())).unwrap();
    assert!(is_unreadable(ready(follower.next()).unwrap_err()));
    assert_eq!(arrived(&mut follower), [3]);
}

#[test]
fn pages_and_readers_have_limits() {
    let session = Loopback::new(crate::register(Registry::new())).session();
    let retention = Retention::new(Duration::MAX, u64::MAX, WhenFull::Reject);
    let journal = ready(DistributedJournal::<String>::open(&session, "/j", retention)).unwrap();
    for length in
        [2 * PAGE_BYTES, PAGE_BYTES / 2 - 9, PAGE_BYTES / 2 - 9, 99].into_iter().chain([0; PAGE_ITEMS])
    {
        ready(journal.append(&"x".repeat(length))).unwrap();
    }
    let mut start = Start::Ago(Duration::MAX);
    for length in [1, 2, PAGE_ITEMS, 1, 0] {
        let page = ready(journal.read(start, usize::MAX)).unwrap();
        assert_eq!(page.items.len(), length);
        start = page.end().into();
    }
    (0..READERS).for_each(|name| _ = ready(journal.reader(&name.to_string(), start)).unwrap());
    assert_eq!(ready(journal.reader("more", start)).unwrap_err(), JournalError::TooManyReaders);
    assert!(ready(journal.reader("0", start)).is_ok());
}

#[test]
fn a_journal_is_opened_with_its_retention_until_that_is_changed() {
    let session = loopback().session();
    let get = || ready(atomix_resource::open::<Numbers>(&session, "/j", &None, Sharing::Shared));
    assert!(matches!(get(), Err(ResourceError::NotConfigured(_))));
    let journal = open(&session);
    let other = room_for(5, WhenFull::DropOldest);
    let error = ready(Numbers::open(&session, "/j", other)).unwrap_err();
    assert!(matches!(error, ResourceError::OtherConfiguration { .. }), "{error}");
    ready(journal.set_retention(other)).unwrap();
    assert_eq!(ready(open(&session).status()).unwrap().retention, other);
    assert!(get().is_ok());
}

#[test]
fn released_operations_never_change() {
    fn bytes(value: impl serde::Serialize) -> Vec<u8> {
        postcard::to_allocvec(&value).unwrap()
    }
    assert_eq!(JournalOperations::LIST, include_str!("../operations.txt"));
    assert_eq!(Journal::KIND, "std/journal");
    let (name, value, [one, two]) = (|| "r".to_owned(), Bytes::from_static(b"v"), [1, 2].map(Position::from));
    let retention = Retention::new(Duration::from_millis(9), 64, WhenFull::Reject);
    let second = Duration::from_secs(1);
    let starts = [Start::Beginning, Start::Now, Start::After(two), Start::Ago(second), Start::Last(7)];
    assert_eq!(bytes((starts, WhenFull::DropOldest)), [0, 1, 2, 2, 3, 1, 0, 4, 7, 0]);
    let commands = (
        Append { value: value.clone() },
        Trim { through: one },
        SetRetention { retention },
        AddReader { name: name(), start: Start::Now },
        Advance { name: name(), from: one, to: two },
        Rewind { name: name(), start: Start::Beginning },
        RemoveReader { name: name() },
        Unsubscribe { subscription: Sequence(7) },
    );
    assert_eq!(bytes(commands), b"\x01v\x01\x09\x40\x01\x01r\x01\x01r\x01\x02\x01r\x00\x01r\x07");
    let history = History { oldest: one, dropped_age_ms: Some(5), readers: vec![(name(), two)] };
    let items = vec![ExportedItem { position: two, age_ms: 4, value: value.clone() }];
    let imports = (Adopt { history }, Import { after: one, items });
    assert_eq!(bytes(imports), b"\x01\x01\x05\x01\x01r\x02\x01\x01\x02\x04\x01v");
    let reads = [Source::Start(Start::Now), Source::Reader(name())].map(|source| Read { source, limit: 3 });
    assert_eq!(bytes((reads, InspectReader { name: name() })), b"\x00\x01\x03\x01\x01r\x03\x01r");

    let heads = vec![Head { position: two, age_ms: 4, end: 1 }];
    let page = EncodedPage { after: one, heads, values: value, remaining: 6 };
    assert_eq!(bytes((page, Wakeup { is_last: true })), b"\x01\x01\x02\x04\x01\x01v\x06\x01");
    let readers =
        vec![ReaderStatus { name: name(), position: two, lag: 3, lag_time: second, has_missed: false }];
    let status = Status { retention, items: 4, bytes: 5, oldest: one, newest: two, readers };
    assert_eq!(bytes(status), b"\x09\x40\x01\x04\x05\x01\x02\x01\x01r\x02\x03\x01\x00\x00");
    let rejections = [
        Rejection::Dropped { oldest: one },
        Rejection::UnknownPosition { position: one },
        Rejection::Full,
        Rejection::TooLarge { bytes: 9, max_bytes: 8 },
        Rejection::Moved { position: one },
        Rejection::Backward,
        Rejection::NoSuchReader,
        Rejection::TooManyReaders,
        Rejection::InvalidName,
        Rejection::InvalidRetention,
        Rejection::NotImportable,
    ];
    assert_eq!(bytes(rejections), [0, 1, 1, 1, 2, 3, 9, 8, 4, 1, 5, 6, 7, 8, 9, 10]);
}

#[test]
fn a_released_snapshot_never_changes() {
    // In order: the retention, `is_configured`, `oldest`, `dropped`, a reader, two items, the length of the
    // names, the timer, the subscriptions and `wakeups`.
    let stored =
        b"\x09\x7f\x01\x01\x05\x01\x01\x01\x01r\x06\x02\x06\x04\x01v\x08\x06\x00\x01\x01\x03\x00\x02";
    let journal = Journal::restore(1, &Bytes::from_static(stored)).unwrap();
    assert_eq!(postcard::to_allocvec(&journal).unwrap(), stored);

    let read_at = |at: u64, buffer: &mut [u8]| {
        buffer.copy_from_slice(&stored[at as usize..][..buffer.len()]);
        Ok(())
    };
    let state = atomix_resource::Stored::new(read_at, 0..stored.len() as u64);
    let exported = stored_journal(state, atomix_resource::ClusterTime(10)).unwrap();
    assert_eq!(exported.retention, Retention::new(Duration::from_millis(9), 127, WhenFull::Reject));
    let readers = vec![("r".into(), 6.into())];
    assert_eq!(exported.history, History { oldest: 5.into(), dropped_age_ms: Some(11), readers });
    let items =
        exported.items.map(|item| item.map(|it| (u64::from(it.position), it.age_ms, it.value)).unwrap());
    assert_eq!(Vec::from_iter(items), [(6, 8, "v".into()), (8, 7, Bytes::new())]);
}
