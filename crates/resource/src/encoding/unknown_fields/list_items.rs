//! Decides which items of a list that is written back are the same as items of the stored list.
//!
//! The terms *stored*, *known* and *written* are explained in the [parent module](super).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::tree::{Content, Node};
use crate::encoding::shape::hash;

/// What became of a stored item that the application didn't clearly change or remove.
pub(super) enum Fate<'a> {
    /// The stored, known and written form of an unchanged item.
    Unchanged([&'a Node<'a>; 3]),
    /// The stored and known form of an item that may or may not be in the written list.
    Unclear(&'a Node<'a>, &'a Node<'a>),
    /// A stored item whose known form we can't identify.
    Untraced(&'a Node<'a>),
}

/// Matches the items by their content. Position alone proves nothing, because the application may have
/// inserted, removed or sorted items.
///
/// `keeps_order` says whether decoding leaves the items in their stored order. It is only called if needed.
pub(super) fn fates<'a>(
    stored: &'a [Node<'a>],
    known: &'a [Node<'a>],
    written: &'a [Node<'a>],
    keeps_order: impl FnOnce() -> bool,
) -> Vec<Fate<'a>> {
    let origins = origins(stored, known, keeps_order);
    let is_only_appended =
        known.len() <= written.len() && known.iter().zip(written).all(|(old, new)| old.digest == new.digest);
    // Group the items that look the same to the application.
    let mut groups = BTreeMap::<u64, (Vec<_>, Vec<_>)>::new();
    for (origin, known) in origins.iter().zip(known) {
        groups.entry(known.digest).or_default().0.push((*origin, known));
    }
    for item in if is_only_appended { &written[..known.len()] } else { written } {
        groups.entry(item.digest).or_default().1.push(item);
    }
    let has_new_item = groups.values().any(|(old, _)| old.is_empty());
    let moved = moved(known, written);
    let (mut fates, mut needs_origins) = (Vec::new(), false);
    for (old, new) in groups.into_values() {
        // An item with an unstable encoding looks like a new one even if it is unchanged.
        if new.is_empty() && (!has_new_item || old[0].1.is_stable()) {
            continue;
        }
        let Some(old) = old.iter().map(|&(stored, known)| Some((stored?, known))).collect::<Option<Vec<_>>>()
        else {
            needs_origins = true;
            continue;
        };
        let are_alike = old.iter().all(|(stored, _)| stored.digest == old[0].0.digest);
        let are_in_order = new.len() == old.len() && !moved.contains(&old[0].1.digest);
        if are_in_order || are_alike && (1..=old.len()).contains(&new.len()) {
            fates.extend(
                old.iter().zip(new).map(|(&(stored, known), new)| Fate::Unchanged([stored, known, new])),
            );
        } else {
            fates.extend(old.iter().map(|&(stored, known)| Fate::Unclear(stored, known)));
        }
    }
    if needs_origins {
        let traced = BTreeSet::from_iter(origins.iter().flatten().map(|item| item.address()));
        fates.extend(stored.iter().filter(|item| !traced.contains(&item.address())).map(Fate::Untraced));
    }
    fates
}

/// Returns the digests of the known items that may have traded places with an equal one. There are none if
/// the application only inserted items, or only removed some.
fn moved(known: &[Node<'_>], written: &[Node<'_>]) -> BTreeSet<u64> {
    let (shorter, longer) = if known.len() < written.len() { (known, written) } else { (written, known) };
    let mut rest = longer.iter();
    if shorter.iter().all(|item| rest.any(|other| other.digest == item.digest)) {
        return BTreeSet::new();
    }
    let digests = known.iter().map(|item| item.digest).enumerate();
    digests.filter(|&(at, old)| written.get(at).is_none_or(|new| new.digest != old)).map(|it| it.1).collect()
}

/// Returns the stored item that each known item was decoded from.
///
/// A set can change the order of its items, so we match them by the scalars that decoding left unchanged.
/// If those don't tell two different items apart, only their order can.
fn origins<'a>(
    stored: &'a [Node<'a>],
    known: &[Node<'_>],
    keeps_order: impl FnOnce() -> bool,
) -> Vec<Option<&'a Node<'a>>> {
    if stored.len() != known.len() {
        return vec![None; known.len()];
    }
    // The sum for a path is zero if both lists have the same scalars there.
    let mut differences = BTreeMap::<u64, u64>::new();
    for (items, sign) in [(stored, 1), (known, u64::MAX)] {
        for item in items {
            visit_scalars(item, 0, &mut |path, digest| {
                let sum = differences.entry(path).or_default();
                *sum = sum.wrapping_add(digest.wrapping_mul(sign));
            });
        }
    }
    let signature = |item: &Node<'_>| {
        let mut sum = 0_u64;
        visit_scalars(item, 0, &mut |path, digest| {
            if differences[&path] == 0 {
                sum = sum.wrapping_add(hash((path, digest)));
            }
        });
        sum
    };
    let mut by_signature = BTreeMap::<u64, VecDeque<_>>::new();
    for item in stored {
        by_signature.entry(signature(item)).or_default().push_back(item);
    }
    let (in_stored, in_known) = (shared_signatures(stored, &signature), shared_signatures(known, &signature));
    if !in_stored.is_disjoint(&in_known) && !keeps_order() {
        for ambiguous in in_stored.intersection(&in_known) {
            by_signature.remove(ambiguous);
        }
    }
    known.iter().map(|item| by_signature.get_mut(&signature(item))?.pop_front()).collect()
}

/// Returns the signatures that several different items have.
fn shared_signatures(items: &[Node<'_>], signature: &dyn Fn(&Node<'_>) -> u64) -> BTreeSet<u64> {
    let mut first = BTreeMap::new();
    let signed = items.iter().map(|item| (signature(item), item.digest));
    signed
        .filter(|&(signature, digest)| *first.entry(signature).or_insert(digest) != digest)
        .map(|(signature, _)| signature)
        .collect()
}

/// Calls `visit` with a hash of the keys that lead to each scalar, and with the scalar's digest.
fn visit_scalars(node: &Node<'_>, path: u64, visit: &mut dyn FnMut(u64, u64)) {
    match &node.content {
        Content::Scalar(_) => visit(path, node.digest),
        Content::List(items) => items.iter().for_each(|item| visit_scalars(item, hash(path), visit)),
        Content::Map(entries) => {
            entries.iter().for_each(|entry| visit_scalars(&entry.value, hash((path, entry.name)), visit));
        }
    }
}
