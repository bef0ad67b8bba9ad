//! The answers that a [`Context`](crate::Context) gave during one call. A replay of the call gets them again,
//! although the cluster has gone on since (M9).

use std::cell::{Cell, RefCell};

use atomix_protocol::{InstanceId, SessionId};
use rand::rngs::Xoshiro256PlusPlus;

/// What one call has learned from its context, beside index, time and revision.
#[derive(Clone, Debug, Default)]
pub(crate) struct Answers {
    /// All answers in order, as numbers.
    numbers: Vec<u64>,
    /// The generator at its first use. Earlier calls of the same entry may have advanced it.
    random: Option<Box<Xoshiro256PlusPlus>>,
}

impl Answers {
    /// Returns the bytes that the answers take on the heap.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.numbers.capacity() * size_of::<u64>() + self.random.as_deref().map_or(0, size_of_val)
    }
}

/// Records the answers of a call, or plays them back.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    answers: RefCell<Answers>,
    /// Number of answers that a replay has asked for. `None` during the original call.
    played: Option<Cell<usize>>,
}

impl Recorder {
    pub(crate) fn playing(answers: Answers) -> Self {
        Recorder { answers: RefCell::new(answers), played: Some(Cell::new(0)) }
    }

    pub(crate) fn into_answers(self) -> Answers {
        self.answers.into_inner()
    }

    /// Returns whether a replay has asked exactly as often as the original call.
    pub(crate) fn is_at_end(&self) -> bool {
        self.played.as_ref().is_some_and(|played| played.get() == self.answers.borrow().numbers.len())
    }

    /// Records the current answer and returns it. In a replay, returns the recorded one instead.
    pub(crate) fn number(&self, present: u64) -> u64 {
        let mut answers = self.answers.borrow_mut();
        match &self.played {
            None => {
                answers.numbers.push(present);
                present
            }
            Some(played) => answers.numbers.get(played.replace(played.get() + 1)).copied().unwrap_or(present),
        }
    }

    /// As [`Recorder::number`], for a list of instances.
    pub(crate) fn instances(&self, present: &[(SessionId, InstanceId)]) -> Vec<(SessionId, InstanceId)> {
        let count = self.number(present.len() as u64);
        // A replay that has gone astray may take another answer for the length.
        let max = present.len().max(self.answers.borrow().numbers.len());
        let instance = |place| {
            let (session, instance) = present.get(place).copied().unwrap_or((SessionId(0), InstanceId(0)));
            (SessionId(self.number(session.0)), InstanceId(self.number(instance.0)))
        };
        (0..max.min(count as usize)).map(instance).collect()
    }

    /// Records the generator at its first use. In a replay, sets it to the recorded state then.
    pub(crate) fn random(&self, present: &mut Xoshiro256PlusPlus) {
        let recorded = &mut self.answers.borrow_mut().random;
        if self.played.is_none() {
            recorded.get_or_insert_with(|| Box::new(present.clone()));
        } else if let Some(recorded) = recorded.take() {
            *present = *recorded;
        }
    }
}
