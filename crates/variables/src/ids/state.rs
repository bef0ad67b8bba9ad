//! The replicated state of an ID generator.

use atomix_resource::{Apply, BadConfiguration, CommandContext, Hooks, NoEvent, Resource, StateSize};
use serde::{Deserialize, Serialize};

use super::op::{IdOperations, Take};

/// The replicated state of an ID generator.
///
/// The state is empty, because IDs are derived from entry numbers, which are already unique.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Ids;

impl Resource for Ids {
    const KIND: &'static str = "std/ids";
    const IS_REMOVED_UNUSED: bool = true;
    const HOOKS: Hooks<Self> = Hooks { state_size: Some(Self::state_size), ..Hooks::NONE };
    type Operations = IdOperations;
    type Configuration = ();
    type Event = NoEvent;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(Ids)
    }

    fn is_idle(&self) -> bool {
        true
    }
}

/// Implementations of the hooks in `Resource::HOOKS`.
impl Ids {
    fn state_size(&self) -> StateSize {
        StateSize::default()
    }
}

impl Apply<Take> for Ids {
    fn apply(&mut self, _: &mut CommandContext<'_>, _: Take) {}
}
