//! The result of looking up a shard's owner.

use std::fmt;
use std::marker::PhantomData;

use atomix_resource::SessionId;
use atomix_resource::encoding::{EncodingError, decode_value};
use serde::de::DeserializeOwned;

use crate::shards::layout::ShardId;
use crate::shards::op::Ownership;
use crate::token::Token;

/// The owner of a shard at the time of a lookup.
///
/// The shard may move before your request reaches the owner. Your request handler must therefore check that
/// it holds a valid [`Shard`](crate::shards::Shard) for the request's key, and reject the request otherwise.
pub struct ShardOwner<M> {
    ownership: Ownership,
    data: PhantomData<fn() -> M>,
}

impl<M> ShardOwner<M> {
    pub(super) fn new(ownership: Ownership) -> Self {
        ShardOwner { ownership, data: PhantomData }
    }

    /// Returns the number or name of the shard.
    #[must_use]
    pub fn shard(&self) -> &ShardId {
        &self.ownership.shard
    }

    /// Returns the name of the member that owns the shard.
    #[must_use]
    pub fn member(&self) -> &str {
        &self.ownership.member
    }

    /// Returns the session of the process that owns the shard.
    #[must_use]
    pub fn session(&self) -> SessionId {
        self.ownership.session
    }

    /// Returns the fencing token that the owner received when it acquired the shard.
    #[must_use]
    pub fn token(&self) -> Token {
        self.ownership.token.into()
    }

    /// Decodes and returns the data that the owning process published, such as its address.
    ///
    /// # Errors
    /// Fails if the data can't be decoded as an `M`.
    pub fn data(&self) -> Result<M, EncodingError>
    where
        M: DeserializeOwned,
    {
        decode_value(&self.ownership.data)
    }
}

impl<M> Clone for ShardOwner<M> {
    fn clone(&self) -> Self {
        ShardOwner::new(self.ownership.clone())
    }
}

impl<M> PartialEq for ShardOwner<M> {
    fn eq(&self, other: &Self) -> bool {
        self.ownership == other.ownership
    }
}

impl<M> Eq for ShardOwner<M> {}

impl<M> fmt::Debug for ShardOwner<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShardOwner")
            .field("shard", self.shard())
            .field("member", &self.member())
            .field("token", &self.token())
            .finish_non_exhaustive()
    }
}
