use super::*;
use crate::wire::idempotency::hash;

/// Returns a record that counts as 1 MiB.
fn record(name: (Owner, usize), time: ClusterTime) -> IdempotencyRecord {
    static REPLY: [u8; (1 << 20) - RECORD_BYTES] = [0; _];
    let key = hash([name.0.to_le_bytes(), (name.1 as u64).to_le_bytes()]);
    let (index, note, reply) = (Index(1), Bytes::new(), Some(Bytes::from_static(&REPLY)));
    IdempotencyRecord { key, fingerprint: key, subject: key, index, time, note, reply }
}

/// Adds records of an owner at a time until it is refused. Returns their MiB.
fn fill(records: &mut IdempotencyRecords, owner: Owner, time: ClusterTime) -> usize {
    let before = records.by_age.len();
    while records.has_space(owner, None) {
        records.add(record((owner, records.by_age.len()), time), owner, None);
    }
    records.by_age.len() - before
}

fn second(count: u64) -> ClusterTime {
    ClusterTime(count * 1_000)
}

#[test]
fn records_count_as_memory_until_their_time_has_passed() {
    let mut records = IdempotencyRecords::default();
    let counts = [1, 2, 3].map(|owner| fill(&mut records, owner, second(owner)));
    assert_eq!(counts, [128, 64, 32]);
    let left = [0, 1, 2, 3].map(|time| records.memory(second(time).plus(KEPT_FOR)) >> 20);
    assert_eq!(left, [224, 96, 32, 0]);
    assert_eq!([second(3), second(3).plus(KEPT_FOR)].map(|now| records.usage(now).percent), [137, 0]);
}

// Rule: W3
#[test]
fn m11_a_client_leaves_room_for_the_records_of_others_also_after_a_snapshot() {
    let mut records = IdempotencyRecords::default();
    assert_eq!([1, 2, 3].map(|owner| fill(&mut records, owner, ClusterTime(owner))), [128, 64, 32]);
    let mut restored = IdempotencyRecords::default();
    records.by_age.values().for_each(|entry| restored.add(entry.record.clone(), 0, None));
    assert!(restored.owners().is_none() && restored.clone().with_owners(vec![1]).is_none());
    let mut restored = restored.with_owners(records.owners().unwrap()).unwrap();
    assert_eq!([1, 3, 4].map(|owner| restored.has_space(owner, None)), [false, false, true]);
    // Those of the first client expire.
    (0..3).for_each(|_| restored.expire(ClusterTime(1).plus(KEPT_FOR)));
    assert_eq!(fill(&mut restored, 1, ClusterTime(9)), 80);
}

#[test]
fn m11_old_large_responses_make_space_but_every_client_keeps_its_newest() {
    let mut records = IdempotencyRecords::default();
    // The first client is the oldest, but has nothing to spare. The others write until nothing can be
    // dropped.
    let mut counts = Vec::new();
    for owner in 0..9 {
        let fits = |count: &usize| {
            records.make_space(owner, None);
            let fits = records.has_space(owner, None);
            if fits {
                records.add(record((owner, *count), second(1)), owner, None);
            }
            fits
        };
        counts.push((0..if owner == 0 { 32 } else { 300 }).take_while(fits).count());
    }
    assert_eq!(counts[..6], [32, 300, 300, 300, 300, 300]);
    assert!(counts[8] < 32 && !records.usage(second(1)).can_make_space, "{counts:?}");
    for (owner, count) in (0..).zip(counts) {
        for position in 0..count {
            let reply = records.get(&record((owner, position), second(1)).key).unwrap().reply.as_ref();
            assert_eq!(ReplyTooLarge::decode(reply.unwrap()).is_some(), position + 32 < count);
        }
    }
    (0..40).for_each(|_| records.expire(second(1).plus(KEPT_FOR)));
    assert!(records.large.is_empty() && records.by_key.is_empty() && records.by_second.is_empty());
}

#[test]
fn m11_a_writer_continues_after_plain_keys_have_used_up_the_share() {
    let mut records = IdempotencyRecords::default();
    let writers = [1, 2].map(|id| WriteNumber { writer: [id; 16], number: 1 });
    records.add(record((0, 0), second(1)), 1, Some(writers[0]));
    fill(&mut records, 1, second(1));
    assert_eq!(writers.map(|writer| records.has_space(1, Some(&writer))), [true, false]);
    fill(&mut records, 2, second(1));
    assert!(!records.has_space(1, Some(&writers[0])), "the reserve is limited");
}
