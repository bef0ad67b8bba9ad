//! The replicated state of a topic (L9).

use atomix_resource::parts::Watchers;
use atomix_resource::{
    Answer, Apply, BadConfiguration, Caller, CommandContext, Context, Deletion, Hooks, Participants,
    QueryContext, Resource, SessionId, Slice, StateSize,
};
use serde::{Deserialize, Serialize};

use super::op::{Publish, Subscribe, Subscriptions, TopicEvent, TopicOperations, Unsubscribe};

/// The replicated state of a topic, which consists only of its subscriptions.
///
/// The topic itself doesn't store messages. They exist only in the log and in the outgoing event queues of
/// the subscribers' sessions.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Topic {
    subscriptions: Watchers<()>,
}

impl Resource for Topic {
    const KIND: &'static str = "std/topic";
    const IS_REMOVED_UNUSED: bool = true;
    const CONFIRMS_DELIVERY: bool = true;
    const HOOKS: Hooks<Self> = Hooks { state_size: Some(Self::state_size), ..Hooks::NONE };
    type Operations = TopicOperations;
    type Configuration = ();
    type Event = TopicEvent;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(Topic { subscriptions: Watchers::default() })
    }

    fn session_ended(&mut self, _: &mut Context<'_>, session: SessionId) -> Slice {
        self.subscriptions.end_session(session)
    }

    fn deletion_asked(&mut self, cx: &mut Context<'_>, _force: bool) -> Deletion {
        cx.publish(self.subscriptions.all(), &TopicEvent::Deleted);
        Deletion::Now
    }

    fn is_idle(&self) -> bool {
        true
    }

    fn participants(&self, list: &mut Participants) {
        self.subscriptions.list_in(list);
    }
}

/// Implementations of the hooks in `Resource::HOOKS`.
impl Topic {
    fn state_size(&self) -> StateSize {
        StateSize::of_requests(self.subscriptions.len())
    }
}

impl Apply<Publish> for Topic {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Publish { message, is_atomic }: Publish) -> u64 {
        self.subscriptions.tell(cx, [()], &TopicEvent::Message(message));
        if is_atomic {
            cx.confirm_delivery();
        }
        self.subscriptions.len() as u64
    }
}

impl Apply<Subscribe> for Topic {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: Subscribe) {
        self.subscriptions.add(cx.caller(), ());
    }
}

impl Apply<Unsubscribe> for Topic {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Unsubscribe { subscription }: Unsubscribe) {
        self.subscriptions.remove(Caller { sequence: subscription, ..cx.caller() });
    }
}

impl Answer<Subscriptions> for Topic {
    fn answer(&self, _: &QueryContext, _: Subscriptions) -> u64 {
        self.subscriptions.len() as u64
    }
}
