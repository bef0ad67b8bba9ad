//! Tests imports, and the encoding of their operations.

use atomix_resource::Index;
use atomix_testkit::loopback::ready;

use super::loopback;
use super::tasks::{defaults, numbers, take};
use crate::queue::op::*;

fn task(number: u8) -> TaskRecord {
    TaskRecord {
        task: NewTask { value: vec![number].into(), delay_ms: 0, priority: 0, key: None },
        extras: Extras::default(),
        is_dead: false,
        attempts: 0,
        returned: None,
        age_ms: 0,
        tick: None,
        errors: Vec::new(),
    }
}

#[test]
fn an_import_goes_on_where_it_was_interrupted() {
    let tasks = numbers(&loopback(), defaults());
    let import = |id, first: u8, end| {
        let records = (first..end).map(|number| QueueRecord::Task(task(number))).collect();
        ready(tasks.handle().command(&Import { import: ImportId([id; 16]), first: first.into(), records }))
            .unwrap()
            .1
    };
    assert_eq!(import(1, 0, 2), Ok(2));
    ready(take(&tasks).unwrap().done()).unwrap();
    assert_eq!(import(1, 3, 5), Ok(2), "nothing is added after a gap");
    assert_eq!(import(2, 0, 1), Ok(1));
    assert_eq!([import(1, 0, 1), import(1, 0, 4)], [Ok(2), Ok(4)]);
    let taken = Vec::from_iter(std::iter::from_fn(|| take(&tasks)));
    assert_eq!(Vec::from_iter(taken.iter().map(|task| **task)), [1, 0, 2, 3]);
}

#[test]
fn golden_bytes_of_an_import() {
    let error = AttemptEnd { attempt: 2, reason: Returned::Failed, text: "e".into() };
    let task = TaskRecord { is_dead: true, attempts: 2, age_ms: 3, errors: vec![(4, error)], ..task(7) };
    let span = Span { from: 1, to: 2 };
    let schedule = ScheduleRecord { text: "t".into(), covered: vec![span], last_tick: Some(2) };
    let records = vec![QueueRecord::Task(task), QueueRecord::Schedule("n".into(), schedule, vec![span])];
    let import = Import { import: ImportId(*b"0123456789abcdef"), first: 0, records };
    assert_eq!(
        postcard::to_allocvec(&import).unwrap().escape_ascii().to_string(),
        concat!(
            r"0123456789abcdef\x00\x02\x00\x01\x07\x00\x00\x00\x00\x00\x00\x01\x02\x00\x03\x00\x01\x04\x02\x01\x01e",
            r"\x01\x01n\x01t\x01\x01\x02\x01\x02\x01\x01\x02"
        )
    );
    let loopback = loopback();
    ready(numbers(&loopback, defaults()).handle().command(&import)).unwrap().1.unwrap();
    assert!(loopback.snapshot().windows(19).any(|bytes| bytes == b"\x01\x010123456789abcdef\x02"));
}

#[test]
fn golden_bytes_of_origins_that_join_to_one_range() {
    let origin = |id| Origin { queue: 99, id: Index(id) };
    assert_eq!(postcard::to_allocvec(&HasOrigins { origins: vec![origin(4)] }).unwrap(), [1, 99, 4]);
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults());
    let records = [3, 5, 4].map(|id| (origin(id), QueueRecord::Task(task(0))));
    ready(tasks.handle().command(&ImportOnce { records: records.into() })).unwrap().1.unwrap();
    assert!(loopback.snapshot().windows(7).any(|bytes| bytes == [1, 0, 1, 1, 99, 5, 3]));
}
