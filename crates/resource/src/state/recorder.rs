//! Records the values that a [`Context`](crate::Context) returns during one call to a custom resource.
//!
//! These values are called *answers*. When the call is replayed later (M9), it gets the same answers, even
//! though the rest of the cluster's state has changed in the meantime.

use std::cell::{Cell, RefCell};

use atomix_protocol::{InstanceId, SessionId};
use rand::rngs::Xoshiro256PlusPlus;

/// The values (*answers*) that one call got from its context, other than the entry number, the time and the
/// code revision.
#[derive(Clone, Debug, Default)]
pub(crate) struct Answers {
    /// The answers in the order in which they were returned, each converted to one or more numbers.
    numbers: Vec<u64>,
    /// The state of the random number generator when the call first used it. The seed isn't enough, because
    /// earlier calls in the same log entry may have advanced the generator.
    random: Option<Box<Xoshiro256PlusPlus>>,
}

impl Answers {
    /// Returns the heap memory that the answers use, in bytes.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.numbers.capacity() * size_of::<u64>() + self.random.as_deref().map_or(0, size_of_val)
    }
}

/// Records the values that a context returns during a call, or plays them back when the call is replayed.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    answers: RefCell<Answers>,
    /// The number of answers that the replay has requested so far. `None` while recording the original call.
    played: Option<Cell<usize>>,
}

impl Recorder {
    pub(crate) fn playing(answers: Answers) -> Self {
        Recorder { answers: RefCell::new(answers), played: Some(Cell::new(0)) }
    }

    pub(crate) fn into_answers(self) -> Answers {
        self.answers.into_inner()
    }

    /// Returns whether this is a replay that requested exactly as many answers as the original call.
    pub(crate) fn is_at_end(&self) -> bool {
        self.played.as_ref().is_some_and(|played| played.get() == self.answers.borrow().numbers.len())
    }

    /// Records `present` and returns it. During a replay, returns the next recorded answer instead.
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

    /// Like [`Recorder::number`], but for a list of instances.
    pub(crate) fn instances(&self, present: &[(SessionId, InstanceId)]) -> Vec<(SessionId, InstanceId)> {
        let count = self.number(present.len() as u64);
        // If a replay diverged from the original call, `count` may be an unrelated recorded value, so cap it.
        let max = present.len().max(self.answers.borrow().numbers.len());
        let instance = |place| {
            let (session, instance) = present.get(place).copied().unwrap_or((SessionId(0), InstanceId(0)));
            (SessionId(self.number(session.0)), InstanceId(self.number(instance.0)))
        };
        (0..max.min(count as usize)).map(instance).collect()
    }

    /// Saves the generator's state the first time that the call uses it. During a replay, restores the saved
    /// state at that point instead.
    pub(crate) fn random(&self, present: &mut Xoshiro256PlusPlus) {
        let recorded = &mut self.answers.borrow_mut().random;
        if self.played.is_none() {
            recorded.get_or_insert_with(|| Box::new(present.clone()));
        } else if let Some(recorded) = recorded.take() {
            *present = *recorded;
        }
    }
}
