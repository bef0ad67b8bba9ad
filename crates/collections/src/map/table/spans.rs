//! An interval tree, which is used to find the watched ranges that contain a key.

use std::cmp::Ordering;
use std::sync::Arc;

use bytes::Bytes;

use super::span::Span;

/// A set of key ranges, stored as an AVL tree in which each node records the highest upper bound in its
/// subtree. Clones share their nodes, so cloning is cheap.
#[derive(Clone, Debug, Default)]
pub(crate) struct Spans(Option<Arc<Node>>);

#[derive(Clone, Debug)]
struct Node {
    span: Span,
    /// The subtrees with the smaller and the larger ranges, indexed by `LEFT` and `RIGHT`.
    sides: [Spans; 2],
    height: u8,
    /// The highest upper bound of any range in this subtree, or `None` if one of the ranges is unbounded.
    reach: Option<Bytes>,
}

const LEFT: usize = 0;
const RIGHT: usize = 1;

impl Spans {
    /// Adds a range, unless it is already in the set.
    pub(crate) fn insert(&mut self, span: &Span) {
        let Some(node) = self.node_mut() else {
            let node =
                Node { span: span.clone(), sides: Default::default(), height: 1, reach: span.to.clone() };
            self.0 = Some(Arc::new(node));
            return;
        };
        match span.cmp(&node.span) {
            Ordering::Less => node.sides[LEFT].insert(span),
            Ordering::Greater => node.sides[RIGHT].insert(span),
            Ordering::Equal => return,
        }
        self.balance();
    }

    /// Removes a range if it is in the set.
    pub(crate) fn remove(&mut self, span: &Span) {
        let Some(node) = self.node_mut() else { return };
        match span.cmp(&node.span) {
            Ordering::Less => node.sides[LEFT].remove(span),
            Ordering::Greater => node.sides[RIGHT].remove(span),
            Ordering::Equal => match node.sides[RIGHT].first().cloned() {
                Some(next) => {
                    node.sides[RIGHT].remove(&next);
                    node.span = next;
                }
                None => *self = std::mem::take(&mut node.sides[LEFT]),
            },
        }
        self.balance();
    }

    /// Calls `found` for each range that contains `key`. Subtrees that can't contain a match are skipped, so
    /// finding each match takes logarithmic time.
    pub(crate) fn containing(&self, key: &Bytes, found: &mut impl FnMut(&Span)) {
        let Some(node) = &self.0 else { return };
        if node.reach.as_ref().is_some_and(|reach| reach <= key) {
            return;
        }
        node.sides[LEFT].containing(key, found);
        if node.span.from <= *key {
            if node.span.contains(key) {
                found(&node.span);
            }
            node.sides[RIGHT].containing(key, found);
        }
    }

    fn first(&self) -> Option<&Span> {
        let node = self.0.as_ref()?;
        node.sides[LEFT].first().or(Some(&node.span))
    }

    fn node_mut(&mut self) -> Option<&mut Node> {
        self.0.as_mut().map(Arc::make_mut)
    }

    fn height(&self) -> u8 {
        self.0.as_ref().map_or(0, |node| node.height)
    }

    /// Rebalances the root after an insertion or removal, and updates its `height` and `reach`. Both subtrees
    /// must already be balanced, and their heights must differ by at most two.
    fn balance(&mut self) {
        let Some(node) = self.node_mut() else { return };
        let is_too_high = |side: &usize| node.sides[*side].height() > node.sides[1 - side].height() + 1;
        let Some(side) = [LEFT, RIGHT].into_iter().find(is_too_high) else { return node.measure() };
        let child = &mut node.sides[side];
        if child.0.as_ref().is_some_and(|child| child.sides[1 - side].height() > child.sides[side].height()) {
            child.lift(1 - side);
        }
        self.lift(side);
    }

    /// Rotates the tree so that the child on `side` becomes the root.
    fn lift(&mut self, side: usize) {
        let mut lowered = std::mem::take(self);
        let root = lowered.node_mut().expect("a tree with a higher side has a root");
        *self = std::mem::take(&mut root.sides[side]);
        let lifted = self.node_mut().expect("the higher side has a root");
        root.sides[side] = std::mem::take(&mut lifted.sides[1 - side]);
        root.measure();
        lifted.sides[1 - side] = lowered;
        lifted.measure();
    }
}

impl Node {
    /// Recomputes `height` and `reach` from this node's range and subtrees.
    fn measure(&mut self) {
        self.height = 1 + self.sides[LEFT].height().max(self.sides[RIGHT].height());
        let sides = self.sides.iter().filter_map(|side| side.0.as_ref()).map(|side| side.reach.as_ref());
        let reach = sides.fold(self.span.to.as_ref(), |reach, other| Some(reach?.max(other?)));
        self.reach = reach.cloned();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn key(number: u16) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes())
    }

    fn found(spans: &Spans, number: u16) -> Vec<Span> {
        let mut found = Vec::new();
        spans.containing(&key(number), &mut |span| found.push(span.clone()));
        found
    }

    proptest! {
        #[test]
        fn it_finds_what_a_scan_finds(steps in prop::collection::vec((any::<bool>(), 0..8_u16, prop::option::of(0..8_u16)), 0..200)) {
            let mut spans = Spans::default();
            let mut all = BTreeSet::new();
            for (adds, from, to) in steps {
                let span = Span { from: key(from), to: to.map(key) };
                let earlier = spans.clone();
                let found_earlier = found(&spans, from);
                if adds {
                    spans.insert(&span);
                    all.insert(span);
                } else {
                    spans.remove(&span);
                    all.remove(&span);
                }
                prop_assert_eq!(found(&earlier, from), found_earlier, "a clone does not change");
                for number in 0..9 {
                    let expected: Vec<_> = all.iter().filter(|span| span.contains(&key(number))).cloned().collect();
                    prop_assert_eq!(found(&spans, number), expected);
                }
            }
        }
    }

    #[test]
    fn ranges_that_come_and_go_in_order_leave_a_low_tree() {
        let span = |number| Span { from: key(number), to: Some(key(number + 1)) };
        let mut spans = Spans::default();
        (0..5_000).for_each(|number| spans.insert(&span(number)));
        assert!(spans.height() <= 14, "{}", spans.height());
        (0..4_990).for_each(|number| spans.remove(&span(number)));
        assert!(spans.height() <= 4, "{}", spans.height());
    }
}
