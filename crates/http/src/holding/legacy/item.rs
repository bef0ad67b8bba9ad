//! Takes queue items for a bound session.
//!
//! The library's `Taken` type always uses up an attempt when it returns an item, because the application has
//! seen that item. The gateway needs a custom type, because a caller hasn't seen an item until it is
//! promised.

use std::sync::Arc;
use std::time::Duration;

use atomix::queue::op::{Done, Given, Leave, Take};
use atomix::queue::{Queue as State, QueueError, Returned};
use atomix::resource::encoding::{Any, decode_value};
use atomix::resource::grant::{Denied, Hold, Refusal, Requests, Wait};
use atomix::resource::{Handle, LocalTime, ResourceHandle};
use futures_util::FutureExt;

use super::held::Report;
use crate::holding::grant::Ending;
use crate::json::milliseconds;
use crate::problem::{Code, Problem, Result};
use crate::queues::Queue;

/// A handle for taking items from a queue.
#[derive(Clone)]
pub(super) struct Items {
    pub(super) queue: Queue,
    requests: Arc<Requests<State>>,
}

impl ResourceHandle for Items {
    type State = State;

    fn from_handle(handle: Handle<State>) -> Self {
        Items { queue: Queue::from_handle(handle.clone()), requests: Requests::new(handle) }
    }
}

impl Items {
    /// Takes the first item, or returns `None` if none became available within `wait`.
    pub(super) async fn take_for(&self, wait: Duration) -> Result<Option<Item>> {
        let queue = self.requests.handle().pinned();
        let taking = self.requests.request(&Take { wait: Wait::Milliseconds(milliseconds(wait)) }, None);
        let (hold, item) = match taking.await {
            Ok((hold, Given::Item(item))) => (hold, item),
            Ok(_) => {
                return Err(Problem::new(
                    Code::Unreadable,
                    "the queue responded with something other than an item",
                ));
            }
            Err(Denied::Refused(Refusal::Held | Refusal::TimedOut)) => return Ok(None),
            Err(denied) => return Err(QueueError::from(denied).into()),
        };
        match decode_value(&item.value) {
            Ok(value) => Ok(Some(Item {
                queue,
                hold: Some(hold),
                value,
                attempts: item.attempts,
                is_promised: false,
                overdue: None,
            })),
            Err(error) => {
                return_to_queue(&queue, hold, Returned::Unreadable);
                Err(Problem::new(Code::Unreadable, format!("can't decode a queue item: {error}")))
            }
        }
    }
}

fn return_to_queue(queue: &Handle<State>, hold: Hold, because: Returned) {
    queue.command_detached(&Leave { request: hold.request(), because });
    hold.ended();
}

/// An item that was taken but not finished. Dropping it returns the item to its queue.
pub(super) struct Item {
    queue: Handle<State>,
    /// `None` after [`Item::end`].
    hold: Option<Hold>,
    pub(super) value: Any,
    pub(super) attempts: u32,
    /// Whether the caller may have seen the item. If not, returning the item doesn't use up an attempt.
    pub(super) is_promised: bool,
    /// The time by which the visibility timeout has definitely expired. The gateway tracks this itself,
    /// because the queue takes the item back without sending an event.
    pub(super) overdue: Option<LocalTime>,
}

impl Item {
    pub(super) fn is_lost(&self, now: LocalTime) -> bool {
        let is_overdue = self.overdue.is_some_and(|overdue| overdue <= now);
        is_overdue || self.hold.as_ref().is_none_or(|hold| hold.valid_for().is_zero())
    }

    /// Immediately sends the command that either removes the item or returns it as a failed attempt.
    pub(super) fn end(mut self, ending: &Ending) -> Report {
        let hold = self.hold.take().expect("the hold should be present until `end` or `drop` is called");
        let (queue, request) = (self.queue.reserved(), hold.request());
        let call = match ending {
            Ending::Done => queue.command(&Done { request }),
            Ending::Release | Ending::Fail(..) => {
                queue.command(&Leave { request, because: Returned::Failed })
            }
        };
        async move {
            // If the call fails, dropping the hold returns the item to the queue, unless it was already
            // removed.
            let (_, has_counted) = call.await?;
            hold.ended();
            Ok(has_counted)
        }
        .boxed()
    }
}

impl Drop for Item {
    fn drop(&mut self) {
        let because = if self.is_promised { Returned::GivenBack } else { Returned::Cancelled };
        if let Some(hold) = self.hold.take() {
            return_to_queue(&self.queue, hold, because);
        }
    }
}
