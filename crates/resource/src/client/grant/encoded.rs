//! Keeps a command for a later attempt, although its type may not be `Clone`.

use std::marker::PhantomData;

use bytes::Bytes;

use crate::encoding::EncodingError;
use crate::error::ResourceError;
use crate::state::operation::Operation;
use crate::state::resource::{CodecOf, Resource};

/// A command of type `O` for a resource of type `S`, in encoded form.
pub(super) struct Encoded<S, O>(Result<Bytes, EncodingError>, PhantomData<fn() -> (S, O)>);

impl<S: Resource, O: Operation> Encoded<S, O> {
    pub(super) fn new(command: &O) -> Self {
        Encoded(CodecOf::<S>::encode_request(&[], command, usize::MAX), PhantomData)
    }

    /// Returns a copy of the command.
    pub(super) fn get(&self) -> Result<O, ResourceError> {
        self.0.clone().and_then(|bytes| CodecOf::<S>::decode(&bytes)).map_err(EncodingError::of_operation)
    }
}
