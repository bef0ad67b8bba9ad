//! What the queue knows about the worker behind a claim.

use serde::{Deserialize, Serialize};

use crate::queue::op::Reader;

/// Which tasks a worker can handle. Each skill includes the ones before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Skill {
    /// The worker predates steps, so it would repeat the work of a task that has any.
    #[default]
    Plain,
    Steps,
    Undo,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Claimer {
    pub(super) reader: Reader,
    /// Snapshots store this field separately, so that a claim keeps the format of version 0.1.2.
    #[serde(skip)]
    pub(super) skill: Skill,
}

impl Claimer {
    /// A worker that could receive any task.
    pub(super) const ANY: Claimer = Claimer { reader: Reader::ANY, skill: Skill::Undo };

    pub(super) fn knows_steps(self) -> bool {
        self.skill >= Skill::Steps
    }
}

impl From<Reader> for Claimer {
    fn from(reader: Reader) -> Self {
        Claimer { reader, skill: Skill::Plain }
    }
}
