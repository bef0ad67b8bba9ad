//! Adjusts a write that was already added to a transaction, by offering other forms of it or moving it.

use std::sync::Arc;

use super::deferred::Deferred;
use super::scope::Scope;
use crate::state::operation::Operation;
use crate::state::resource::Resource;

impl<R: Resource> Scope<'_, R> {
    /// Offers a form of the write that returned `result` that carries optional data, such as a trace context.
    /// The commit uses these forms unless they would make it too large. Both forms must have the same reply.
    #[doc(hidden)]
    pub fn prefer<T, O: Operation>(&self, result: &Deferred<T>, command: &O) {
        let (number, Ok(body)) = self.encode(command) else { return };
        let mut draft = self.transaction.draft.lock();
        let slot = Arc::downgrade(&result.slot);
        if let Some(effect) = draft.effects.iter_mut().rfind(|effect| effect.result.ptr_eq(&slot)) {
            let mut preferred = effect.call.clone();
            (preferred.operation.number, preferred.body) = (number, body);
            effect.preferred = Some(preferred);
        }
    }

    /// Like [`Scope::prefer`], but the commit also does without these forms if a quota or disk is full.
    #[doc(hidden)]
    pub fn prefer_within_quota<T, O: Operation>(&self, result: &Deferred<T>, command: &O) {
        self.prefer(result, command);
        self.transaction.draft.lock().may_shrink = true;
    }

    /// Offers an older form of the write that returned `result`, which the commit uses if the cluster doesn't
    /// understand the transaction yet. Both forms must have the same reply.
    #[doc(hidden)]
    pub fn fall_back_to<T, O: Operation>(&self, result: &Deferred<T>, command: &O) {
        let (number, Ok(body)) = self.encode(command) else { return };
        let mut draft = self.transaction.draft.lock();
        let slot = Arc::downgrade(&result.slot);
        if let Some(effect) = draft.effects.iter_mut().rfind(|effect| effect.result.ptr_eq(&slot)) {
            effect.older = Some((number, body));
        }
    }

    /// Moves the write that returned `result` ahead of the writes that were added before it.
    #[doc(hidden)]
    pub fn apply_first<T>(&self, result: &Deferred<T>) {
        let mut draft = self.transaction.draft.lock();
        let slot = Arc::downgrade(&result.slot);
        if let Some(position) = draft.effects.iter().rposition(|effect| effect.result.ptr_eq(&slot)) {
            draft.effects[..=position].rotate_right(1);
        }
    }
}
