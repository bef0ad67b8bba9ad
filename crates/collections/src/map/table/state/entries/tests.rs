//! Compares `Entries`, and therefore the underlying tree, with a `BTreeMap`.

use std::collections::BTreeMap;

use proptest::prelude::{Rng as _, RngExt as _};
use proptest::test_runner::{RngAlgorithm, TestRng};

use super::*;

type Model = BTreeMap<Bytes, Entry>;

/// Returns a key that is empty, short, longer than a short separator, or longer than a leaf.
fn key(random: &mut TestRng, keys: u32) -> Bytes {
    let number = random.random_range(0..keys);
    let padding = match number % 97 {
        0 => 5_000,
        1..20 => 18 + number as usize % 8,
        _ => 0,
    };
    let digits = if number == 1 { String::new() } else { number.to_string() };
    let padding = if digits.is_empty() { 0 } else { padding };
    [&vec![0; padding], digits.as_bytes()].concat().into()
}

fn entry(random: &mut TestRng, longest: usize) -> Entry {
    let length = match random.random_range(0..30) {
        0 => 0,
        1 => PACKED_BYTES,
        2 => PACKED_BYTES + 1,
        _ => random.random_range(0..=longest),
    };
    let mut value = vec![0; length];
    random.fill_bytes(&mut value);
    Entry { value: value.into(), version: Index(random.next_u64()) }
}

/// Checks bytes, size and ranges. Returns the entries as a snapshot restores them.
fn check(entries: &Entries, model: &Model, random: &mut TestRng, keys: u32) -> Entries {
    let encoded = postcard::to_allocvec(model).unwrap();
    assert!(postcard::to_allocvec(entries).unwrap() == encoded);
    let bytes = model.iter().map(|(key, entry)| key.len() + entry.value.len() + ENTRY_BYTES).sum();
    assert_eq!((entries.len(), entries.stored_bytes(0)), (model.len(), bytes));
    for _ in 0..4 {
        let span = Span { from: key(random, keys), to: random.random_bool(0.8).then(|| key(random, keys)) };
        let expected = model.iter().filter(|(key, _)| span.contains(key));
        let expected = expected.map(|(key, entry)| (key.clone(), entry.clone()));
        assert!(entries.range(&span, false).eq(expected.clone()));
        assert!(entries.range(&span, true).eq(expected.rev()));
    }
    let restored: Entries = postcard::from_bytes(&encoded).unwrap();
    assert!(restored == *entries);
    restored
}

#[test]
fn entries_and_their_clones_behave_like_a_plain_map() {
    for (seed, keys, longest) in
        [(1, 30, 2_000), (2, 400, 8), (3, 4_000, 0), (4, 6_000, 1_100), (5, 2_000, 300)]
    {
        println!("seed {seed}");
        // With 1,200 keys, inner nodes still split and merge.
        let keys = test_sizes::pick(u32::min(keys, 1_200), keys);
        let random = &mut TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]);
        let mut entries = Entries::default();
        let mut model = Model::new();
        // The map grows and shrinks twice.
        for (round, share_of_inserts) in
            [0.9, 0.9, 0.5, 0.05, 0.0, 0.0, 0.9, 0.9, 0.1].into_iter().enumerate()
        {
            let earlier = (entries.clone(), model.clone());
            for _ in 0..keys {
                let key = key(random, keys);
                assert_eq!(entries.get(&key).as_ref(), model.get(&key));
                assert_eq!(entries.contains_key(&key), model.contains_key(&key));
                if random.random_bool(share_of_inserts) {
                    let entry = entry(random, longest);
                    let before = entries.insert(&key, (&entry).into(), |before| before.map(Entry::from));
                    assert_eq!(before, model.insert(key, entry));
                } else {
                    assert_eq!(entries.remove(&key), model.remove(&key));
                }
            }
            check(&earlier.0, &earlier.1, random, keys);
            let restored = check(&entries, &model, random, keys);
            if round % 6 == usize::from(seed % 2) {
                entries = restored;
            }
        }
        while let Some((key, entry)) = if seed % 2 == 0 { model.pop_first() } else { model.pop_last() } {
            assert_eq!(entries.remove(&key), Some(entry));
        }
        check(&entries, &model, random, keys);
        assert!(entries.large.is_empty());
    }
}

#[test]
fn keys_that_do_not_ascend_are_refused() {
    let entry = Entry { value: Bytes::from(vec![0; PACKED_BYTES]), version: Index(1) };
    // Three of these entries fill a leaf, so the wrong key also comes first in one.
    for count in 1..6 {
        for wrong in [count, count - 1] {
            let keys = (1..=count).chain([wrong]);
            let pairs: Vec<_> = keys.map(|key: u8| (Bytes::from(vec![key]), entry.clone())).collect();
            assert!(postcard::from_bytes::<Entries>(&postcard::to_allocvec(&pairs).unwrap()).is_err());
        }
    }
}
