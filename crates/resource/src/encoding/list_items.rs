//! Decides which items of a list that is written back are the same as items of the stored list.
//!
//! The terms *stored*, *known* and *written* are explained in [`unknown_fields`](super::unknown_fields).

use std::collections::{BTreeMap, VecDeque};

use super::shape::hash;
use super::tree::{Content, Node};

/// Returns the stored, known and written form of each item that is certainly the same item.
///
/// That is the case if the application left the item unchanged, and it can't be confused with another item.
/// Position alone proves nothing, because the application may have inserted, removed or sorted items.
pub(super) fn same_items<'a>(
    stored: &'a [Node<'a>],
    known: &'a [Node<'a>],
    written: &'a [Node<'a>],
) -> Vec<[&'a Node<'a>; 3]> {
    let old = origins(stored, known).into_iter().zip(known);
    let is_only_appended =
        known.len() <= written.len() && known.iter().zip(written).all(|(old, new)| old.digest == new.digest);
    if is_only_appended {
        return old.zip(written).filter_map(|((stored, known), new)| Some([stored?, known, new])).collect();
    }
    // Group the items that look the same to the application.
    let mut groups = BTreeMap::<u64, (Vec<_>, Vec<_>)>::new();
    for (stored, known) in old {
        groups.entry(known.digest).or_default().0.push((stored, known));
    }
    for item in written {
        groups.entry(item.digest).or_default().1.push(item);
    }
    let mut same = Vec::new();
    for (old, new) in groups.into_values() {
        let Some(&(Some(stored), known)) = old.first() else { continue };
        let is_unambiguous = old.iter().all(|(other, _)| other.is_some_and(|it| it.digest == stored.digest));
        if is_unambiguous && new.len() <= old.len() {
            same.extend(new.into_iter().map(|new| [stored, known, new]));
        }
    }
    same
}

/// Returns the stored item that each known item was decoded from.
///
/// A set can change the order of its items, so we match them by the scalars that decoding left unchanged.
fn origins<'a>(stored: &'a [Node<'a>], known: &[Node<'_>]) -> Vec<Option<&'a Node<'a>>> {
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
    known.iter().map(|item| by_signature.get_mut(&signature(item))?.pop_front()).collect()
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
