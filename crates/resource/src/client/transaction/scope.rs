//! The interface through which a handle adds reads, conditions and writes to a transaction.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use atomix_protocol::Index;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Transaction;
use super::deferred::Deferred;
use super::draft::{Draft, DraftCondition, DraftEffect, Explain, Reencode};
use super::error::{Label, Part, Refusal, TransactionError};
use super::read::Read;
use super::reads::Key;
use super::rewrites::Rewrites;
use super::targets::Target;
pub use super::within::Within;
use crate::client::fencing::FOREIGN_GUARD;
use crate::client::generated::ExplainReply;
use crate::client::handle::Handle;
use crate::encoding::{self, Encoding, EncodingError};
use crate::error::ResourceError;
use crate::error::reason::Reason;
use crate::state::fencing::{Fenceable, Fenced};
use crate::state::operation::{Answer, Apply, Operation, Operations};
use crate::state::resource::{CodecOf, Resource, growth, is_user_defined};
use crate::wire::fencing::{FenceRefusal, FencingToken};
use crate::wire::transaction::{Condition, Expectation};

/// The error message for a read that wouldn't reflect an earlier write in the same transaction.
const READ_AFTER_EFFECT: &str = "this read can't see the transaction's earlier writes to the same \
    resource; move the read before the writes";
/// The error message for a second command to a custom resource when neither command is `repeatable`.
const SECOND_COMMAND: &str = "the transaction already has a command for this resource, and the two commands \
                              would get the same log index and caller; if this command uses neither value \
                              as an ID, mark it as `repeatable`";

/// An operation's number and its encoded arguments.
pub(super) type Encoded = (u16, Result<Bytes, EncodingError>);

type Decode<T> = fn(&[u8]) -> Result<T, EncodingError>;

/// Identifies a write within one attempt of a transaction, so that [`Scope::withdraw`] can remove it.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct EffectId(usize);

/// Adds reads, conditions and writes for one resource to a transaction.
///
/// A typed handle wraps a `Scope` to provide its transactional methods, just as it wraps a [`Handle`] for its
/// ordinary ones.
///
/// The methods that add a condition or a write don't return errors. If one of them fails, the commit returns
/// the error.
pub struct Scope<'a, R> {
    pub(super) transaction: &'a Transaction,
    target: Target,
    handle: &'a Handle<R>,
}

impl<R: Resource> Handle<R> {
    /// Returns a scope whose methods add this resource's reads, conditions and writes to `transaction`.
    ///
    /// If this handle is [fenced](Handle::fenced), each write that you add also requires that the guard is
    /// still held.
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> Scope<'a, R> {
        let target = self.target();
        transaction.draft.note_client(&target);
        Scope { transaction, target, handle: self }
    }
}

/// Methods that add reads and conditions.
impl<R: Resource> Scope<'_, R> {
    /// Adds a query to the transaction as a read, and returns a future for its response.
    ///
    /// The transaction's writes are applied only if the query still has the same response at commit time. You
    /// should therefore not use a query whose response depends on the time or the entry number, because it
    /// would always conflict.
    ///
    /// The read fails if the transaction already contains a write to this resource, because the response
    /// wouldn't reflect that write.
    pub fn read<O: Operation>(&self, label: impl Into<Label>, query: &O) -> Read<O::Reply>
    where
        R: Answer<O>,
    {
        let (part, key) = self.begin_read(label.into(), self.encode(query), false);
        Read { draft: self.transaction.draft.clone(), part, key, decode: CodecOf::<R>::decode }
    }

    /// Adds a query that reads the state from before the transaction, and returns a future for its response.
    ///
    /// Unlike [`Scope::read`], this method works even if the transaction already contains a write to this
    /// resource. The response doesn't reflect such writes, so your handle must record them with
    /// [`Scope::local`] and apply them to the response itself.
    pub fn read_before<O: Operation>(&self, label: impl Into<Label>, query: &O) -> Read<O::Reply>
    where
        R: Answer<O>,
    {
        let (part, key) = self.begin_read(label.into(), self.encode(query), true);
        Read { draft: self.transaction.draft.clone(), part, key, decode: CodecOf::<R>::decode }
    }

    /// Calls `access` with a client-side value that lasts for the current attempt of the transaction. All
    /// handles to this resource share the value.
    ///
    /// The value starts as `L::default()`. `access` must not use the transaction.
    pub fn local<L: Any + Default + Send, T>(&self, access: impl FnOnce(&mut L) -> T) -> T {
        let mut draft = self.transaction.draft.lock();
        let local = &mut draft.changes.entry(self.target.path.clone()).or_default().local;
        match local.get_or_insert_with(|| Box::new(L::default())).downcast_mut() {
            Some(local) => access(local),
            // The transaction used two resource types at this path. One of those resources must have been
            // deleted, so the commit will fail and a throwaway value is enough.
            None => access(&mut L::default()),
        }
    }

    /// Returns a recorder for the values that the transaction reads in this resource, which preserves their
    /// unknown fields when the transaction writes them back.
    #[doc(hidden)]
    #[must_use]
    pub fn rewrites(&self) -> Rewrites {
        Rewrites { draft: self.transaction.draft.clone(), path: self.target.path.clone() }
    }

    /// Adds the condition that `query` returns `reply`.
    ///
    /// The servers check the condition before they apply any of the transaction's writes, by comparing the
    /// encoded bytes.
    pub fn require<O: Operation>(&self, label: impl Into<Label>, query: &O, reply: &O::Reply)
    where
        R: Answer<O>,
    {
        match encoding_of::<R>().encode(reply, false) {
            Ok(reply) => {
                self.add_condition(label.into(), self.encode(query), Expectation::done(&reply), None)
            }
            Err(error) => drop(self.fail(label, error.not_sent())),
        }
    }

    /// Adds the condition that `query` returns an entry with this version. An entry consists of an encoded
    /// value and its entry number.
    #[doc(hidden)]
    pub fn require_version<O: Operation>(&self, label: impl Into<Label>, query: &O, version: Index)
    where
        R: Answer<O>,
    {
        self.add_condition(label.into(), self.encode(query), Expectation::Version(version), None);
    }

    /// Adds the condition that `query` returns an entry with this value.
    ///
    /// `reencode` must decode a stored value as the application's type and then encode it again.
    #[doc(hidden)]
    pub fn require_value<O: Operation>(
        &self,
        label: impl Into<Label>,
        query: &O,
        value: Bytes,
        reencode: Reencode,
    ) where
        R: Answer<O>,
    {
        self.add_condition(label.into(), self.encode(query), Expectation::Value(value), Some(reencode));
    }

    /// Records that a part of the transaction failed on the client, for example because its value can't be
    /// encoded.
    ///
    /// Returns the resulting error, which the commit will also return.
    pub fn fail(&self, label: impl Into<Label>, error: ResourceError) -> TransactionError {
        let mut draft = self.transaction.draft.lock();
        let part = self.part(&mut draft, label.into());
        draft.fail(TransactionError::Failed(part, error))
    }

    /// Records that a write failed on the client, and returns a placeholder for the write's result.
    ///
    /// Use this method instead of [`Scope::fail`] if your method has to return a [`Deferred`].
    pub fn fail_effect<T: 'static>(&self, label: impl Into<Label>, error: ResourceError) -> Deferred<T> {
        self.fail(label, error);
        Deferred::new(|_| {
            Err(EncodingError::new(
                "the operation has no result because it couldn't be added to the transaction",
            ))
        })
    }

    pub(super) fn encode<O: Operation>(&self, operation: &O) -> Encoded {
        (O::NUMBER, CodecOf::<R>::encode_request(&[], operation, self.handle.encoder().max))
    }

    fn part(&self, draft: &mut Draft, label: Label) -> Part {
        draft.part(label, Some(self.target.path.clone()))
    }

    fn begin_read(
        &self,
        label: Label,
        query: Encoded,
        may_follow: bool,
    ) -> (Part, Result<Key, TransactionError>) {
        let mut draft = self.transaction.draft.lock();
        let part = self.part(&mut draft, label);
        let path = &self.target.path;
        let key = draft.call(&part, &self.target, query).and_then(|call| {
            if !may_follow && draft.changes.get(path).is_some_and(|changes| changes.has_effects) {
                return Err(TransactionError::declined(part.clone(), READ_AFTER_EFFECT));
            }
            let key = (path.clone(), call.operation.number, call.body.clone());
            if !draft.reads.has(&key) {
                draft.count(&part, call.body.len(), self.handle.encoder().max)?;
            }
            draft.reads.want(key.clone(), part.clone(), call);
            Ok(key)
        });
        (part, key.map_err(|error| draft.fail(error)))
    }

    fn add_condition(
        &self,
        label: Label,
        query: Encoded,
        expectation: Expectation,
        reencode: Option<Reencode>,
    ) {
        let mut draft = self.transaction.draft.lock();
        let part = self.part(&mut draft, label);
        let added = draft.call(&part, &self.target, query).and_then(|call| {
            let value = if let Expectation::Value(value) = &expectation { value.len() } else { 0 };
            draft.count(&part, call.body.len() + value, self.handle.encoder().max)?;
            draft.conditions.push(DraftCondition {
                part,
                condition: Condition::Query(call, expectation),
                reencode,
            });
            Ok(())
        });
        if let Err(error) = added {
            draft.fail(error);
        }
    }
}

/// Methods that add writes, which are also called *effects*.
impl<R: Resource> Scope<'_, R> {
    /// Adds a command to the transaction. Use this method for commands that the resource never rejects.
    ///
    /// The reply is available after the commit.
    pub fn effect<O: Operation<Reply: 'static>>(
        &self,
        label: impl Into<Label>,
        command: &O,
    ) -> Deferred<O::Reply>
    where
        R: Apply<O>,
    {
        self.any_effect(label, command, None)
    }

    /// Adds a command to the transaction, whether or not its reply is a `Result`.
    ///
    /// If `explain` is `None`, this method behaves like [`Scope::effect`]. Otherwise the reply must be a
    /// `Result`, and an `Err` rejects the whole transaction.
    #[doc(hidden)]
    pub fn any_effect<O: Operation<Reply: 'static>>(
        &self,
        label: impl Into<Label>,
        command: &O,
        explain: Option<ExplainReply<O::Reply>>,
    ) -> Deferred<O::Reply>
    where
        R: Apply<O>,
    {
        let decode: Decode<O::Reply> = CodecOf::<R>::decode;
        let result = Deferred::new(decode);
        let success = oks::<R>(explain.is_some().into());
        let explain = move |reply: &[u8]| {
            explain
                .zip(decode(reply).ok())
                .and_then(|(explain, reply)| explain(reply))
                .unwrap_or_else(unreadable)
        };
        self.add_effect(label.into(), self.encode(command), None, (success, Box::new(explain)), &result);
        result
    }

    /// Adds a command whose reply is a `Result`. If the command returns an `Err`, the whole transaction is
    /// rejected.
    ///
    /// `explain` turns the command's error into a message. You can pass [`describe`] if the error type
    /// doesn't implement `Display`.
    pub fn try_effect<O, T, E>(
        &self,
        label: impl Into<Label>,
        command: &O,
        explain: fn(E) -> String,
    ) -> Deferred<T>
    where
        R: Apply<O>,
        O: Operation<Reply = Result<T, E>>,
        T: DeserializeOwned + 'static,
        E: DeserializeOwned + Send + Sync + 'static,
    {
        // `explain` consumes the error, so we need a second copy to keep.
        self.explained_effect(label, command, move |error| {
            Some(Reason::rejection(explain(error()?), error()?))
        })
    }

    /// Like [`Scope::try_effect`], but `explain` chooses which error to keep. It receives a function that
    /// decodes the command's error.
    #[doc(hidden)]
    pub fn explained_effect<O, T, E>(
        &self,
        label: impl Into<Label>,
        command: &O,
        explain: impl Fn(&dyn Fn() -> Option<E>) -> Option<Reason> + Send + Sync + 'static,
    ) -> Deferred<T>
    where
        R: Apply<O>,
        O: Operation<Reply = Result<T, E>>,
        T: DeserializeOwned + 'static,
        E: DeserializeOwned + 'static,
    {
        let decode: Decode<Result<T, E>> = CodecOf::<R>::decode;
        let result = Deferred::new(move |reply| {
            decode(reply)?.map_err(|_| EncodingError::new("the operation returned an error"))
        });
        let explain = move |reply: &[u8]| explain(&|| decode(reply).ok()?.err()).unwrap_or_else(unreadable);
        self.add_effect(label.into(), self.encode(command), None, (oks::<R>(1), Box::new(explain)), &result);
        result
    }

    /// Adds a command whose reply is a `bool` that indicates success.
    ///
    /// If the command returns `false`, the whole transaction is rejected, with `reason` as the message.
    pub fn sure_effect<O>(&self, label: impl Into<Label>, command: &O, reason: &'static str) -> Deferred<bool>
    where
        R: Apply<O>,
        O: Operation<Reply = bool>,
    {
        let result = Deferred::new(CodecOf::<R>::decode as Decode<bool>);
        let done = encoding_of::<R>().encode(&true, false).expect("a bool can be encoded").to_vec();
        self.add_effect(
            label.into(),
            self.encode(command),
            None,
            (done, Box::new(|_| reason.into())),
            &result,
        );
        result
    }

    /// Adds a command to the transaction, using its [`Fenced`] form if `fence` is set.
    ///
    /// This is a variant of [`Scope::effect`] for resource types that use the postcard encoding.
    #[doc(hidden)]
    pub fn write<O: Fenceable>(
        &self,
        label: impl Into<Label>,
        fence: Option<FencingToken>,
        command: O,
    ) -> EffectId
    where
        R: Apply<O> + Apply<Fenced<O>>,
    {
        self.add_write(label.into(), fence, command, None::<fn(&[u8]) -> Reason>)
    }

    /// Adds a command whose reply is a `Result`. If `fence` is set, the transaction uses the command's
    /// [`Fenced`] form.
    ///
    /// This method behaves like [`Scope::write`], except that an `Err` rejects the whole transaction.
    #[doc(hidden)]
    pub fn try_write<O, T, E>(
        &self,
        label: impl Into<Label>,
        fence: Option<FencingToken>,
        command: O,
        explain: impl Fn(E) -> Reason + Send + Sync + 'static,
    ) -> EffectId
    where
        R: Apply<O> + Apply<Fenced<O>>,
        O: Fenceable<Reply = Result<T, E>>,
        E: DeserializeOwned,
    {
        self.add_write(label.into(), fence, command, Some(move |reply: &[u8]| error_in(reply, &explain)))
    }

    /// Lets the commit add unknown fields to the value of a write, if a condition on the same key finds any.
    /// `command` must return the same command as before, but with the given value.
    #[doc(hidden)]
    pub fn rebuild_with<O: Fenceable + 'static>(
        &self,
        EffectId(number): EffectId,
        fence: Option<FencingToken>,
        command: impl Fn(Bytes) -> O + Send + Sync + 'static,
    ) where
        R: Apply<O> + Apply<Fenced<O>>,
    {
        let max = self.handle.encoder().max;
        let mut draft = self.transaction.draft.lock();
        if let Some(effect) = draft.effects.iter_mut().rfind(|effect| effect.part.number() == number) {
            effect.rebuild = Some(Box::new(move |value| match (fence, command(value)) {
                (Some(token), operation) => {
                    CodecOf::<R>::encode_request(&[], &Fenced { token, operation }, max)
                }
                (None, operation) => CodecOf::<R>::encode_request(&[], &operation, max),
            }));
        }
    }

    /// Removes a write that a later write in the same transaction replaces.
    ///
    /// If both writes were applied, watchers would see two values with the same version.
    #[doc(hidden)]
    pub fn withdraw(&self, EffectId(number): EffectId) {
        self.transaction.draft.lock().withdraw(number);
    }

    /// Lets the transaction complete a task that a delegated session holds. `token` identifies the task.
    ///
    /// The next write that you add acts on behalf of that session, and must be the write that completes the
    /// task.
    #[doc(hidden)]
    pub fn act_for_delegated(&self, token: Index) {
        let mut draft = self.transaction.draft.lock();
        let part = Part::new(draft.parts + 1, "done".into(), Some(self.target.path.clone()));
        match draft.count(&part, size_of::<Index>(), usize::MAX) {
            Ok(()) => draft.conditions.push(DraftCondition {
                part,
                condition: Condition::Delegated(token),
                reencode: None,
            }),
            Err(error) => drop(draft.fail(error)),
        }
    }

    /// Sets a function that the commit calls if this resource rejects a write. The function can query the
    /// resource, and return a message that says why the write could never fit. That message replaces the
    /// original one, and the rejection no longer counts as a full queue.
    #[doc(hidden)]
    pub fn diagnose_with(
        &self,
        diagnose: impl Fn(&Refusal) -> BoxFuture<'static, Option<String>> + Send + Sync + 'static,
    ) {
        let mut draft = self.transaction.draft.lock();
        draft.changes.entry(self.target.path.clone()).or_default().diagnose = Some(Box::new(diagnose));
    }

    /// Makes the commit wait until all live clients have received the transaction's events.
    ///
    /// See [`Handle::command_delivered`] for details.
    pub fn await_delivery(&self) {
        self.transaction.draft.lock().awaits_delivery = true;
    }

    /// Adds a write, in its fenced form if `fence` is set. If the command's reply is a `Result`, `error` must
    /// convert an encoded `Err` into a reason.
    fn add_write<O: Fenceable>(
        &self,
        label: Label,
        fence: Option<FencingToken>,
        operation: O,
        error: Option<impl Fn(&[u8]) -> Reason + Send + Sync + 'static>,
    ) -> EffectId {
        let command = match fence {
            Some(token) => self.encode(&Fenced { token, operation }),
            None => self.encode(&operation),
        };
        let is_fenced = fence.is_some();
        let success = oks::<R>(usize::from(is_fenced) + usize::from(error.is_some()));
        let explain = move |reply: &[u8]| match (is_fenced, reply.strip_prefix(&[0]), &error) {
            (true, None, _) => {
                error_in(reply, |error: FenceRefusal| Reason::keeping(error.to_string(), error))
            }
            (true, Some(reply), Some(error)) => error(reply),
            (false, _, Some(error)) => error(reply),
            (_, _, None) => unreadable(),
        };
        self.add_effect(label, command, fence, (success, Box::new(explain)), &Deferred::new(|_| Ok(())))
    }

    /// Adds a write that counts as successful only if its reply starts with the bytes in `success`.
    fn add_effect<T>(
        &self,
        label: Label,
        command: Encoded,
        fence: Option<FencingToken>,
        (success, explain): (Vec<u8>, Explain),
        result: &Deferred<T>,
    ) -> EffectId {
        let mut draft = self.transaction.draft.lock();
        let part = self.part(&mut draft, label);
        let id = EffectId(part.number());
        draft.nesting.enclosing = draft.nesting.enclosing.and(&self.handle.enclosing());
        draft.owners = draft.owners.and(self.handle.owners());
        if self.handle.has_foreign_guard() {
            draft.fail(TransactionError::declined(part.clone(), FOREIGN_GUARD));
        }
        if let Some(token) = fence.or(self.handle.fence()) {
            draft.require_held(
                Part::new(part.number(), "fenced".into(), Some(self.target.path.clone())),
                Condition::Held(token),
            );
        }
        let is_single = is_user_defined(R::KIND) && !R::REPEATABLE_COMMANDS.contains(&command.0);
        let added = draft.call(&part, &self.target, command).and_then(|call| {
            draft.count(&part, call.body.len(), self.handle.encoder().max)?;
            let changes = draft.changes.entry(self.target.path.clone()).or_default();
            changes.has_effects = true;
            if is_single && std::mem::replace(&mut changes.has_single_command, true) {
                return Err(TransactionError::declined(part, SECOND_COMMAND));
            }
            draft.effects.push(DraftEffect {
                part,
                call,
                preferred: None,
                older: None,
                expectation: Expectation::done(&success),
                encoding: encoding_of::<R>(),
                explain,
                growth: growth::<R>,
                result: Arc::downgrade(&result.slot),
                rebuild: None,
            });
            Ok(())
        });
        if let Err(error) = added {
            draft.fail(error);
        }
        id
    }
}

fn encoding_of<R: Resource>() -> Encoding {
    <R::Operations as Operations<R>>::ENCODING
}

/// Returns the prefix of an encoded reply that consists of `count` nested `Ok` variants.
fn oks<R: Resource>(count: usize) -> Vec<u8> {
    let ok: &[u8] = match encoding_of::<R>() {
        Encoding::Postcard => &[0],
        // The start of a map whose only key is `Ok`.
        Encoding::SelfDescribing => b"\x81\xa2Ok",
    };
    ok.repeat(count)
}

/// Explains the `Err` in a postcard-encoded reply.
fn error_in<E: DeserializeOwned>(reply: &[u8], explain: impl Fn(E) -> Reason) -> Reason {
    let error = encoding::decode_postcard::<Result<(), E>>(reply).ok().and_then(Result::err);
    error.map_or_else(unreadable, explain)
}

fn unreadable() -> Reason {
    "the reason can't be decoded".into()
}

/// Formats an error as JSON. Pass this function to [`Scope::try_effect`] if the error type doesn't implement
/// `Display`.
pub fn describe<E: Serialize>(error: E) -> String {
    let any =
        encoding::encode_value(&error).and_then(|bytes| encoding::decode_value::<encoding::Any>(&bytes));
    any.map_or_else(|_| unreadable().into(), |any| any.to_string())
}

impl<R> Clone for Scope<'_, R> {
    fn clone(&self) -> Self {
        Scope { target: self.target.clone(), ..*self }
    }
}

impl<R> fmt::Debug for Scope<'_, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Scope").field(&self.target.path).finish()
    }
}
