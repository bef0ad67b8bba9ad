//! Submits the later writes of a batch, each of which requires the value of the write before it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::FutureExt;

use super::Updates;
use super::exchange::ConditionalWrite;
use crate::client::handle::Handle;
use crate::client::transaction::Transaction;
use crate::client::transaction::error::TransactionError;
use crate::client::transaction::scope::Scope;
use crate::error::ResourceError;
use crate::state::fencing::{Fenceable, Fenced};
use crate::state::operation::Apply;
use crate::state::resource::Resource;
use crate::wire::fencing::FencingToken;

impl Updates {
    /// Immediately submits `swap`, which is a command that compares a value and replaces it.
    ///
    /// Servers don't support that command until their upgrade is finished. Once they have rejected it, we
    /// commit a transaction instead, which costs about twice as much. `add` must add the equivalent parts.
    ///
    /// The future returns `false` if the resource rejected the write, for example because of its fence. The
    /// update then tries again, and gets the handle's usual error once it makes the first write of a batch.
    #[doc(hidden)]
    pub fn swap<R, O, E>(
        self: &Arc<Self>,
        handle: &Handle<R>,
        fence: Option<FencingToken>,
        swap: O,
        add: impl FnOnce(Scope<'_, R>, O),
    ) -> ConditionalWrite<E>
    where
        R: Resource + Apply<O> + Apply<Fenced<O>>,
        O: Fenceable<Reply = bool>,
        E: From<ResourceError> + 'static,
    {
        if self.lacks_swap.load(Relaxed) {
            let transaction = Transaction::new();
            add(handle.within(&transaction), swap);
            return Box::pin(transaction.commit().map(|outcome| match outcome {
                Err(TransactionError::Resource(error)) => Err(error.into()),
                outcome => Ok(outcome.is_ok()),
            }));
        }
        let updates = self.clone();
        let conclude = move |outcome: Result<bool, ResourceError>| match outcome {
            Err(ResourceError::NotUnderstood { .. }) => {
                updates.lacks_swap.store(true, Relaxed);
                Ok(false)
            }
            outcome => outcome.map_err(E::from),
        };
        match fence {
            None => Box::pin(
                handle.command::<O>(&swap).map(move |reply| conclude(reply.map(|(_, is_done)| is_done))),
            ),
            Some(token) => {
                let call = handle.command_fenced(&token, swap);
                Box::pin(call.map(move |reply| conclude(reply.map(|(_, is_done)| is_done.unwrap_or(false)))))
            }
        }
    }
}
