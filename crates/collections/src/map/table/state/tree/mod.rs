//! A copy-on-write B+ tree that maps byte keys to short byte values.
//!
//! A key and its value form a *record*. Records are packed into leaves, so they don't need individual
//! allocations. Clones of the tree share all nodes, and a write copies only the shared nodes on its path.
//!
//! Removing records deletes empty nodes and merges small siblings. Without merging, each record that outlived
//! its neighbors would keep a whole node allocated.
//!
//! Methods take a value as two slices, so that the caller doesn't have to concatenate them first. A `place`
//! is the index of a record within a leaf, or of a child within a branch.

mod leaf;

use std::ops::Range;
use std::sync::Arc;
use std::{iter, mem};

use self::leaf::Leaf;
pub(super) use self::leaf::MAX_KEY_BYTES;

/// The maximum number of children of a branch. It is small because every transaction copies the branches on
/// the paths to the keys that it writes.
const MAX_CHILDREN: usize = 24;
/// The maximum length of a separator that is stored inline. Up to this length, an inline separator takes no
/// more space than a heap-allocated one.
const SHORT: usize = 22;

#[derive(Clone, Default)]
pub(super) struct Tree {
    /// Invariant: the root is the only node that can be empty.
    root: Arc<Node>,
}

#[derive(Clone)]
enum Node {
    Leaf(Leaf),
    Branch(Vec<Child>),
}

#[derive(Clone)]
struct Child {
    /// A lower bound for this child: greater than every key in the preceding children, and less than or equal
    /// to every key in this one. Searches ignore the separator of a branch's first child.
    separator: Separator,
    node: Arc<Node>,
}

/// The boundary between two children. Short separators are stored inline, so that comparing them doesn't
/// require following a pointer.
#[derive(Clone)]
enum Separator {
    Short(Padded),
    Long(Arc<[u8]>),
}

/// A fixed-size form of a key that can be compared quickly, as a pair of integers.
///
/// It consists of the key's first [`SHORT`] bytes, padded with zeros, followed by the key's length, capped at
/// `SHORT + 1`. Comparing a short separator with any key gives the same result as comparing their padded
/// forms.
#[derive(Clone, Copy)]
struct Padded([u8; SHORT + 1]);

impl Padded {
    fn of(key: &[u8]) -> Self {
        let mut bytes = [0; SHORT + 1];
        let start = &key[..key.len().min(SHORT)];
        bytes[..start.len()].copy_from_slice(start);
        bytes[SHORT] = key.len().min(SHORT + 1) as u8;
        Padded(bytes)
    }

    #[inline]
    fn numbers(&self) -> (u128, u64) {
        // The two integers overlap by one byte, which doesn't affect the ordering.
        let (first, last) = self.0.first_chunk().zip(self.0.last_chunk()).expect("both parts fit");
        (u128::from_be_bytes(*first), u64::from_be_bytes(*last))
    }
}

/// A key to search for, along with its padded form so that we compute that only once.
#[derive(Clone, Copy)]
struct SearchKey<'a> {
    key: &'a [u8],
    padded: (u128, u64),
}

impl<'a> SearchKey<'a> {
    fn new(key: &'a [u8]) -> Self {
        SearchKey { key, padded: Padded::of(key).numbers() }
    }
}

impl Tree {
    pub(super) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let mut node = &*self.root;
        let sought = &SearchKey::new(key);
        loop {
            match node {
                Node::Branch(children) => node = &children[child_for(children, sought)].node,
                Node::Leaf(leaf) => return leaf.place_of(key).map(|place| leaf.value(place)),
            }
        }
    }

    /// Inserts or replaces a record. If the key already exists, calls `replaced` with its previous value.
    pub(super) fn insert(&mut self, key: &[u8], value: [&[u8]; 2], replaced: &mut dyn FnMut(&[u8])) {
        let root = Arc::make_mut(&mut self.root);
        root.insert(&SearchKey::new(key), value, replaced);
        if root.is_overfull() {
            let mut children = vec![Child::new(Separator::NONE, mem::take(root))];
            split(&mut children, 0);
            *root = Node::Branch(children);
        }
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        Arc::make_mut(&mut self.root).remove(&SearchKey::new(key));
        while let Node::Branch(children) = &*self.root
            && let [only] = &children[..]
        {
            self.root = only.node.clone();
        }
    }

    /// Iterates over the records from `from` (inclusive) to `to` (exclusive, or unbounded if `None`).
    pub(super) fn range<'a>(
        &'a self,
        from: &'a [u8],
        to: Option<&'a [u8]>,
        is_backwards: bool,
    ) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let mut path = vec![(&*self.root, self.root.places(from, to))];
        iter::from_fn(move || {
            loop {
                let (node, places) = path.last_mut()?;
                let place = if is_backwards { places.next_back() } else { places.next() };
                match (*node, place) {
                    (Node::Leaf(leaf), Some(place)) => return Some((leaf.key(place), leaf.value(place))),
                    (Node::Branch(children), Some(place)) => {
                        let child = &*children[place].node;
                        path.push((child, child.places(from, to)));
                    }
                    (_, None) => path.truncate(path.len() - 1),
                }
            }
        })
    }
}

impl Default for Node {
    fn default() -> Self {
        Node::Leaf(Leaf::default())
    }
}

impl Node {
    fn len(&self) -> usize {
        match self {
            Node::Leaf(leaf) => leaf.len(),
            Node::Branch(children) => children.len(),
        }
    }

    fn is_overfull(&self) -> bool {
        match self {
            Node::Leaf(leaf) => leaf.is_overfull(),
            Node::Branch(children) => children.len() > MAX_CHILDREN,
        }
    }

    /// Inserts or replaces a record in this subtree. The caller must split this node if it becomes overfull.
    fn insert(&mut self, sought: &SearchKey<'_>, value: [&[u8]; 2], replaced: &mut dyn FnMut(&[u8])) {
        match self {
            Node::Leaf(leaf) => match leaf.place_of(sought.key) {
                Some(place) => {
                    replaced(leaf.value(place));
                    leaf.replace(place, value);
                }
                None => leaf.insert(leaf.count_before(sought.key), sought.key, value),
            },
            Node::Branch(children) => {
                let place = child_for(children, sought);
                let child = Arc::make_mut(&mut children[place].node);
                child.insert(sought, value, replaced);
                if child.is_overfull() {
                    split(children, place);
                }
            }
        }
    }

    fn remove(&mut self, sought: &SearchKey<'_>) {
        match self {
            Node::Leaf(leaf) => {
                if let Some(place) = leaf.place_of(sought.key) {
                    leaf.remove(place);
                }
            }
            Node::Branch(children) => {
                let place = child_for(children, sought);
                let child = Arc::make_mut(&mut children[place].node);
                child.remove(sought);
                if child.len() == 0 {
                    children.remove(place);
                } else if !merge(children, place) && place > 0 {
                    merge(children, place - 1);
                }
            }
        }
    }

    /// For a leaf, returns the indexes of the records in the key range `from..to`. For a branch, returns the
    /// indexes of the children that may overlap that range.
    fn places(&self, from: &[u8], to: Option<&[u8]>) -> Range<usize> {
        match self {
            Node::Leaf(leaf) => {
                let place = |key| leaf.count_before(key);
                let first = if from.is_empty() { 0 } else { place(from) };
                first..to.map_or(leaf.len(), place)
            }
            Node::Branch(children) => {
                let place = |key| child_for(children, &SearchKey::new(key));
                let first = if from.is_empty() { 0 } else { place(from) };
                first..to.map_or(children.len(), |to| place(to) + 1)
            }
        }
    }
}

/// Returns the index of the child whose subtree covers the key.
fn child_for(children: &[Child], sought: &SearchKey<'_>) -> usize {
    children[1..].partition_point(|child| match &child.separator {
        Separator::Short(separator) => separator.numbers() <= sought.padded,
        Separator::Long(separator) => **separator <= *sought.key,
    })
}

/// Splits the child at `place` in half, recursively, until none of the resulting nodes is overfull.
fn split(children: &mut Vec<Child>, place: usize) {
    if !children[place].node.is_overfull() {
        return;
    }
    let later = match Arc::make_mut(&mut children[place].node) {
        Node::Leaf(leaf) => {
            let later = leaf.split();
            Child::new(Separator::between(leaf.key(leaf.len() - 1), later.key(0)), Node::Leaf(later))
        }
        Node::Branch(earlier) => {
            let later = earlier.split_off(earlier.len() / 2);
            earlier.shrink_to_fit();
            Child::branch(later)
        }
    };
    children.insert(place + 1, later);
    split(children, place + 1);
    split(children, place);
}

/// Merges the child at `place` with the next one if they are small enough. Returns whether they were merged.
fn merge(children: &mut Vec<Child>, place: usize) -> bool {
    let are_small =
        children.get(place + 1).is_some_and(|later| match (&*children[place].node, &*later.node) {
            (Node::Leaf(earlier), Node::Leaf(later)) => earlier.may_absorb(later),
            (earlier, later) => earlier.len() + later.len() <= MAX_CHILDREN / 2,
        });
    if !are_small {
        return false;
    }
    let Child { separator, node } = children.remove(place + 1);
    match (Arc::make_mut(&mut children[place].node), &*node) {
        (Node::Leaf(earlier), Node::Leaf(later)) => earlier.absorb(later),
        (Node::Branch(earlier), Node::Branch(later)) => {
            // Searches ignore the separator of a branch's first child, so it may be stale. Use the separator
            // of the branch itself instead.
            earlier.push(Child { separator, node: later[0].node.clone() });
            earlier.extend_from_slice(&later[1..]);
        }
        _ => unreachable!("all leaves have the same depth"),
    }
    true
}

impl Child {
    fn new(separator: Separator, node: Node) -> Self {
        Child { separator, node: Arc::new(node) }
    }

    fn branch(children: Vec<Child>) -> Self {
        Child::new(children[0].separator.clone(), Node::Branch(children))
    }
}

impl Separator {
    const NONE: Separator = Separator::Short(Padded([0; SHORT + 1]));

    /// Returns the shortest prefix of `later` that is greater than `earlier`, which must be the smaller key.
    fn between(earlier: &[u8], later: &[u8]) -> Self {
        let common = iter::zip(earlier, later).take_while(|(a, b)| a == b).count();
        let separator = &later[..=common];
        if separator.len() <= SHORT {
            Separator::Short(Padded::of(separator))
        } else {
            Separator::Long(separator.into())
        }
    }
}

/// Bulk loads a tree from records in ascending key order, filling each node without any searches.
#[derive(Default)]
pub(super) struct TreeBuilder {
    /// The leaves that are already full.
    leaves: Vec<Child>,
    /// The leaf that is being filled, which contains the most recently added record.
    open: Leaf,
    /// The separator for the `open` leaf, or `None` if it is the first leaf.
    separator: Option<Separator>,
}

impl TreeBuilder {
    /// Appends a record. If `key` isn't greater than all previous keys, adds nothing and returns `false`.
    #[must_use]
    pub(super) fn push(&mut self, key: &[u8], value: [&[u8]; 2]) -> bool {
        if let Some(last) = self.open.len().checked_sub(1).map(|place| self.open.key(place)) {
            if last >= key {
                return false;
            }
            if !self.open.has_capacity(key.len() + value[0].len() + value[1].len()) {
                let next = Separator::between(last, key);
                self.close_leaf();
                self.separator = Some(next);
            }
        }
        self.open.push(key, value);
        true
    }

    pub(super) fn finish(mut self) -> Tree {
        self.close_leaf();
        let mut level = self.leaves;
        while level.len() > 1 {
            level = level.chunks(MAX_CHILDREN).map(|children| Child::branch(children.to_vec())).collect();
        }
        Tree { root: level.remove(0).node }
    }

    fn close_leaf(&mut self) {
        let separator = self.separator.take().unwrap_or(Separator::NONE);
        self.leaves.push(Child::new(separator, Node::Leaf(self.open.clone())));
        self.open.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(node: &Node) -> usize {
        match node {
            Node::Leaf(_) => 1,
            Node::Branch(children) => 1 + children.iter().map(|child| nodes(&child.node)).sum::<usize>(),
        }
    }

    #[test]
    fn records_that_outlive_their_neighbours_share_nodes() {
        for (step, is_backwards) in [(32, false), (32, true), (500, false), (500, true)] {
            let mut tree = Tree::default();
            let mut numbers = Vec::from_iter(0..50_000_u32);
            for number in &numbers {
                tree.insert(&number.to_be_bytes(), [b"v", b""], &mut |_| {});
            }
            let kept = Vec::from_iter(numbers.iter().step_by(step).map(|number| number.to_be_bytes()));
            if is_backwards {
                numbers.reverse();
            }
            for number in numbers.iter().filter(|number| !(**number as usize).is_multiple_of(step)) {
                tree.remove(&number.to_be_bytes());
            }
            assert!(tree.range(&[], None, false).map(|(key, _)| key).eq(kept.iter().map(|key| &key[..])));
            assert!(kept.iter().all(|key| tree.get(key) == Some(b"v")));
            assert!(nodes(&tree.root) <= kept.len() / 4, "{} nodes at step {step}", nodes(&tree.root));
        }
    }
}
