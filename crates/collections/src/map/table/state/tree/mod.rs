//! A persistent B+ tree from bytes to short bytes. A record has no allocation of its own.
//!
//! A clone shares all nodes, and a write copies the shared nodes on its path. An empty node is removed, and
//! small neighbours merge. Otherwise the few records that outlive their neighbours would each keep a node.
//!
//! A value is passed in two parts, so that the caller need not join them first.

mod leaf;

use std::ops::Range;
use std::sync::Arc;
use std::{iter, mem};

use self::leaf::Leaf;

/// Maximum number of children of a branch. Each transaction copies the branches on its paths.
const MAX_CHILDREN: usize = 24;
/// Maximum length of an inline separator. It needs no more memory than a pointer to it would.
const SHORT: usize = 22;

#[derive(Clone, Default)]
pub(super) struct Tree {
    /// Invariant: no other node is empty.
    root: Arc<Node>,
}

#[derive(Clone)]
enum Node {
    Leaf(Leaf),
    Branch(Vec<Child>),
}

#[derive(Clone)]
struct Child {
    /// Above all keys of earlier children, and not above any key of this one. Searches ignore that of the
    /// first child.
    separator: Separator,
    node: Arc<Node>,
}

/// A short separator lies in its branch, so that a comparison follows no pointer.
#[derive(Clone)]
enum Separator {
    Short(Padded),
    Long(Arc<[u8]>),
}

/// The first bytes of a key, with zeros behind them, and then its length, up to one more than [`SHORT`]. A
/// short separator compares with a key as their padded forms do, and those compare as two numbers.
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
        // The parts overlap by one byte, which does not change the order.
        let (first, last) = self.0.first_chunk().zip(self.0.last_chunk()).expect("both parts fit");
        (u128::from_be_bytes(*first), u64::from_be_bytes(*last))
    }
}

/// A key that is being searched for.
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
                Node::Leaf(leaf) => return leaf.find(key).ok().map(|place| leaf.value(place)),
            }
        }
    }

    /// Sets a key. Passes its previous value to `replaced`, if it had one.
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

    /// Returns the records from one key on, and before another one.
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

    /// Sets a key. The caller splits this node if it is overfull afterwards.
    fn insert(&mut self, sought: &SearchKey<'_>, value: [&[u8]; 2], replaced: &mut dyn FnMut(&[u8])) {
        match self {
            Node::Leaf(leaf) => match leaf.find(sought.key) {
                Ok(place) => {
                    replaced(leaf.value(place));
                    leaf.replace(place, value);
                }
                Err(place) => leaf.insert(place, sought.key, value),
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
                if let Ok(place) = leaf.find(sought.key) {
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

    /// Returns the places of the records in a range, or of the children that may have some.
    fn places(&self, from: &[u8], to: Option<&[u8]>) -> Range<usize> {
        match self {
            Node::Leaf(leaf) => {
                let place = |key| leaf.find(key).unwrap_or_else(|place| place);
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

/// Returns the place of the child to which a key belongs.
fn child_for(children: &[Child], sought: &SearchKey<'_>) -> usize {
    children[1..].partition_point(|child| match &child.separator {
        Separator::Short(separator) => separator.numbers() <= sought.padded,
        Separator::Long(separator) => **separator <= *sought.key,
    })
}

/// Halves a child until no part of it is overfull.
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

/// Merges a child with the next one, if both are small. Returns whether it did.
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
            // Searches have ignored the separator of the first child, so it may be out of date.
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

    /// Returns the shortest beginning of `later` that is above `earlier`.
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

/// Builds a tree of full nodes from ascending records, without a search.
#[derive(Default)]
pub(super) struct TreeBuilder {
    /// The complete leaves.
    leaves: Vec<Child>,
    /// The leaf that is being filled. It has the last record.
    open: Leaf,
    /// Separator of the open leaf, unless that is the first one.
    separator: Option<Separator>,
}

impl TreeBuilder {
    /// Adds a record. Returns false, and adds nothing, if its key is not above all others.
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
