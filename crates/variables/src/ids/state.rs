//! The replicated state of an id generator.

use atomix_resource::{Apply, BadConfiguration, CommandContext, NoEvent, Operation, Resource, StateSize};
use serde::{Deserialize, Serialize};

use super::op::{IdOperations, Take};

/// Nothing: the log gives each command an index that no other one has.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Ids;

impl Resource for Ids {
    const KIND: &'static str = "std/ids";
    const COMMANDS_WITHOUT_DATA: &'static [u16] = &[Take::NUMBER];
    const IS_REMOVED_UNUSED: bool = true;
    type Operations = IdOperations;
    type Configuration = ();
    type Event = NoEvent;

    fn state_size(&self) -> Option<StateSize> {
        Some(StateSize::default())
    }

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(Ids)
    }

    fn is_idle(&self) -> bool {
        true
    }
}

impl Apply<Take> for Ids {
    fn apply(&mut self, _: &mut CommandContext<'_>, _: Take) {}
}
