//! Validates the structure of a transaction. None of these checks depend on the store's state.

use bytes::Bytes;

use super::op::Refusal;
use super::txn::{Span, Step, Txn};

/// The maximum total number of conditions and steps in a transaction.
const ALL_STEPS: usize = 8_192;
/// The maximum nesting depth of blocks.
const MAX_DEPTH: usize = 32;

/// The keys that a branch may put and the spans that it may delete, each with the index of the step that does
/// so.
#[derive(Default)]
struct Writes<'a> {
    puts: Vec<(&'a Bytes, usize)>,
    deletions: Vec<(&'a Span, usize)>,
}

impl Txn {
    /// Checks that the transaction is well formed and within the limits, and that it can't change the same
    /// key twice.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
        self.check_tree(ALL_STEPS)?;
        let conditions: usize = self.blocks.iter().map(|block| block.conditions.len()).sum();
        if conditions + self.steps().count() > ALL_STEPS {
            return Err(Refusal::TooManySteps);
        }
        if self.steps().nth(1).is_some() {
            self.writes_of(&self.blocks[0].success)?;
            self.writes_of(&self.blocks[0].failure)?;
        }
        Ok(())
    }

    /// Checks that the blocks form a tree, and that no block is wider than `width`.
    ///
    /// A block's width is the length of its list of conditions or of one of its branches, whichever is
    /// longest. The limit for a nested block is reduced by its parent's width.
    pub(super) fn check_tree(&self, width: usize) -> Result<(), Refusal> {
        let mut next = 0;
        self.check_block(&mut next, width, MAX_DEPTH)?;
        if next < self.blocks.len() { Err(Refusal::Malformed) } else { Ok(()) }
    }

    /// Checks the block at index `next` and the blocks nested in it, and advances `next` past them.
    fn check_block(&self, next: &mut usize, max: usize, depth: usize) -> Result<(), Refusal> {
        let block = self.blocks.get(*next).ok_or(Refusal::Malformed)?;
        *next += 1;
        let width = block.conditions.len().max(block.success.len()).max(block.failure.len());
        if width > max || depth == 0 {
            return Err(Refusal::TooManySteps);
        }
        let has_key = |key: &Bytes| if key.is_empty() { Err(Refusal::NoKey) } else { Ok(()) };
        block.conditions.iter().try_for_each(|condition| has_key(condition.span.start()))?;
        block.success.iter().chain(&block.failure).try_for_each(|step| match step {
            Step::Read(read) => has_key(read.span.start()),
            Step::Put(put) => has_key(&put.key),
            Step::Delete(delete) => has_key(delete.span.start()),
            Step::Nested(number) if *number as usize == *next => {
                self.check_block(next, max - width, depth - 1)
            }
            Step::Nested(_) => Err(Refusal::Malformed),
        })
    }

    /// Collects the writes of a branch, and fails if two of its steps put the same key or one deletes a key
    /// that another puts.
    ///
    /// Only one branch of a nested block can run, so the writes of both count as a single step and may
    /// overlap.
    fn writes_of<'a>(&'a self, branch: &'a [Step]) -> Result<Writes<'a>, Refusal> {
        let mut all = Writes::default();
        for (number, step) in branch.iter().enumerate() {
            match step {
                Step::Read(_) => {}
                Step::Put(put) => all.puts.push((&put.key, number)),
                Step::Delete(delete) => all.deletions.push((&delete.span, number)),
                Step::Nested(block) => {
                    let block = &self.blocks[*block as usize];
                    for inner in [self.writes_of(&block.success)?, self.writes_of(&block.failure)?] {
                        all.puts.extend(inner.puts.into_iter().map(|(key, _)| (key, number)));
                        all.deletions.extend(inner.deletions.into_iter().map(|(span, _)| (span, number)));
                    }
                }
            }
        }
        all.puts.sort_unstable();
        all.puts.dedup();
        let is_put_twice = all.puts.windows(2).any(|pair| pair[0].0 == pair[1].0);
        let deletes_a_put = |(span, number): &(&Span, usize)| {
            let from = &all.puts[all.puts.partition_point(|(key, _)| *key < span.start())..];
            from[..from.partition_point(|(key, _)| span.contains(key))].iter().any(|(_, put)| put != number)
        };
        if is_put_twice || all.deletions.iter().any(deletes_a_put) {
            return Err(Refusal::DuplicateKey);
        }
        Ok(all)
    }
}
