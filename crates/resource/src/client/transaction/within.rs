//! The trait of handles that can take part in a transaction.

use super::Transaction;

/// A handle that can take part in transactions.
///
/// The [`#[resource]`](crate::resource) attribute implements this trait for the handle that it generates.
pub trait Within {
    /// The type that provides the handle's transactional methods.
    type Scope<'a>
    where
        Self: 'a;

    /// Returns a scope whose methods add this resource's reads, conditions and writes to `transaction`.
    #[must_use]
    fn within<'a>(&'a self, transaction: &'a Transaction) -> Self::Scope<'a>;
}
