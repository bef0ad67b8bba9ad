//! Changing a journal or a named reader as part of a transaction.

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;

use atomix_resource::transaction::{Deferred, Scope};
use atomix_resource::{Handle, Transaction};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{DistributedJournal, Reader};
use crate::journal::error::JournalError;
use crate::journal::op::{Advance, Append, Rewind, Trim};
use crate::journal::position::{Position, Start};
use crate::journal::state::Journal;

/// # Transactions
impl<T> DistributedJournal<T> {
    /// Returns an object for changing this journal as part of a [transaction](atomix_resource::transaction).
    ///
    /// If the journal rejects a write, the whole transaction fails, and [`JournalError::of_transaction`]
    /// returns the reason.
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> JournalWithin<'a, T> {
        JournalWithin { handle: &self.handle, scope: self.handle.within(transaction), items: PhantomData }
    }
}

/// # Transactions
impl<T> Reader<T> {
    /// Returns an object for moving this reader as part of a [transaction](atomix_resource::transaction).
    ///
    /// If the journal rejects a write, the whole transaction fails, and [`JournalError::of_transaction`]
    /// returns the reason.
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> ReaderWithin<'a> {
        ReaderWithin { name: self.name(), scope: self.journal.handle.within(transaction) }
    }
}

/// A handle for changing a journal as part of a [transaction](atomix_resource::transaction), returned by
/// [`DistributedJournal::within`].
pub struct JournalWithin<'a, T> {
    handle: &'a Handle<Journal>,
    scope: Scope<'a, Journal>,
    items: PhantomData<fn() -> T>,
}

impl<T: Serialize + DeserializeOwned> JournalWithin<'_, T> {
    /// Appends an item when the transaction commits. The returned [`Deferred`] then holds its position.
    pub fn append<Q>(&self, value: &Q) -> Deferred<Position>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        match self.handle.encoder().readable_value::<T, Q>(value) {
            Ok(value) => self.scope.explained_effect("append", &Append { value }, JournalError::explain),
            Err(error) => self.scope.fail_effect("append", error.not_sent()),
        }
    }

    /// Drops the items up to and including `through` when the transaction commits. The returned [`Deferred`]
    /// then holds their number.
    pub fn trim(&self, through: Position) -> Deferred<u64> {
        self.scope.explained_effect("trim", &Trim { through }, JournalError::explain)
    }
}

impl<T> fmt::Debug for JournalWithin<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("JournalWithin").field(&self.scope).finish()
    }
}

/// A handle for moving a named reader as part of a [transaction](atomix_resource::transaction), returned by
/// [`Reader::within`].
#[derive(Debug)]
pub struct ReaderWithin<'a> {
    name: &'a str,
    scope: Scope<'a, Journal>,
}

impl ReaderWithin<'_> {
    /// Moves the reader forward from `from` to `to` when the transaction commits. The transaction is rejected
    /// with [`JournalError::Moved`] if the reader isn't at `from`.
    pub fn advance(&self, from: Position, to: Position) -> Deferred<()> {
        let advance = Advance { name: self.name.into(), from, to };
        self.scope.explained_effect("advance", &advance, JournalError::explain)
    }

    /// Moves the reader to `start` when the transaction commits, for example together with clearing the data
    /// that it rebuilds. The returned [`Deferred`] then holds its position.
    pub fn rewind(&self, start: Start) -> Deferred<Position> {
        self.scope.explained_effect(
            "rewind",
            &Rewind { name: self.name.into(), start },
            JournalError::explain,
        )
    }
}
