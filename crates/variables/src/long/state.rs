//! The replicated state of a counter. Each addition is a single command, so it is never applied twice (L14).

use atomix_resource::footprint::{Keys, KeysRead, KeysWritten, Precondition};
use atomix_resource::parts::Watchers;
use atomix_resource::{
    Answer, Apply, BadConfiguration, Bytes, Caller, CommandContext, Context, Deletion, Hooks, Operation,
    Participants, QueryContext, Resource, SessionId, SizeChange, Slice, StateSize,
};
use serde::{Deserialize, Serialize};

use super::op::{Add, Get, LongEvent, LongOperations, Overflow, Set, Unwatch, Watch};

/// The replicated state of a counter, which consists of its value and its watches.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Long {
    value: i64,
    watchers: Watchers<()>,
}

impl Resource for Long {
    const KIND: &'static str = "std/long";
    const HOOKS: Hooks<Self> = Hooks {
        state_size: Some(Self::state_size),
        size_change: |_, _, _, _, _| Some(SizeChange::default()),
        keys_read: Self::keys_read,
        keys_written: Self::keys_written,
        has_written: Some(Self::has_written),
        ..Hooks::NONE
    };
    type Operations = LongOperations;
    type Configuration = ();
    type Event = LongEvent;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(Self::default())
    }

    fn session_ended(&mut self, _: &mut Context<'_>, session: SessionId) -> Slice {
        self.watchers.end_session(session)
    }

    fn deletion_asked(&mut self, cx: &mut Context<'_>, _force: bool) -> Deletion {
        cx.publish(self.watchers.all(), &LongEvent::Deleted);
        Deletion::Now
    }

    fn participants(&self, list: &mut Participants) {
        self.watchers.list_in(list);
    }
}

/// Implementations of the hooks in `Resource::HOOKS`.
impl Long {
    fn state_size(&self) -> StateSize {
        StateSize::new(1, size_of::<i64>()).with_requests(self.watchers.len())
    }

    fn keys_read(_: u16, _: &Bytes, reply: Option<&[u8]>) -> Option<KeysRead> {
        Some(KeysRead { value: reply.map(Bytes::copy_from_slice), ..KeysRead::entries(Keys::ONLY) })
    }

    fn keys_written(command: u16, body: &Bytes) -> KeysWritten {
        // Postcard encodes an `Add` with a delta of zero as a single zero byte.
        let is_zero = body[..] == [0];
        match command {
            Add::NUMBER if !is_zero => KeysWritten::Sets(Keys::ONLY, Precondition::Always),
            // Detect an unconditional `Set` without decoding it. The value is a varint, which ends at the
            // first byte below 128. If there is no condition, exactly one more byte follows.
            Set::NUMBER if body.iter().position(|byte| *byte < 128) == body.len().checked_sub(2) => {
                KeysWritten::Stores(body.slice(..body.len().saturating_sub(1)))
            }
            Set::NUMBER => KeysWritten::Unknown,
            _ => KeysWritten::Nothing,
        }
    }

    fn has_written(&self, command: u16) -> bool {
        // Check the type of command instead of the counter's value, because writing zero also counts as a
        // write.
        !Self::COMMANDS_OF_READERS.contains(&command)
    }
}

impl Long {
    /// Returns the counter's value for an export.
    #[doc(hidden)]
    #[must_use]
    pub fn exported(&self) -> i64 {
        self.value
    }

    fn replace(&mut self, cx: &mut Context<'_>, value: i64) -> i64 {
        let before = std::mem::replace(&mut self.value, value);
        if before != value {
            self.watchers.tell(cx, [()], &LongEvent::Value(value));
        }
        before
    }
}

impl Apply<Add> for Long {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Add { delta }: Add) -> Result<i64, Overflow> {
        let sum = self.value.checked_add(delta).ok_or(Overflow)?;
        self.replace(cx, sum);
        Ok(sum)
    }
}

impl Apply<Set> for Long {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Set { value, when }: Set) -> i64 {
        let is_met = when.is_none_or(|when| when == self.value);
        if is_met { self.replace(cx, value) } else { self.value }
    }
}

impl Apply<Watch> for Long {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: Watch) -> i64 {
        self.watchers.add(cx.caller(), ());
        self.value
    }
}

impl Apply<Unwatch> for Long {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Unwatch { watch }: Unwatch) {
        self.watchers.remove(Caller { sequence: watch, ..cx.caller() });
    }
}

impl Answer<Get> for Long {
    fn answer(&self, _: &QueryContext, _: Get) -> i64 {
        self.value
    }
}
