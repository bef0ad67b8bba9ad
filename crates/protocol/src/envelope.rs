//! The envelope around each command and query, which identifies the resource that the request is for.
//!
//! Only the `resource` crate and the layers above it interpret the body of an operation (M1).

use alloc::string::String;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec::{self, DecodeError};
use crate::ids::{InstanceId, ResourceId};
use crate::tags::{DELETE, EXISTS, OPEN, OPERATION};

/// The body of a session's command or query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Envelope {
    /// A command that opens the resource at a path, creating it if necessary. The response is an
    /// [`OpenReply`].
    Open(OpenResource),
    /// An operation on an open resource, followed by the operation's body.
    Operation(Operation, Bytes),
    /// A command that deletes the resource at a path. The response is a [`DeleteReply`].
    Delete(DeleteResource),
    /// A query for the type of the resource at a path. The response is an `Option<String>`.
    Exists(String),
}

/// A command that opens a resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenResource {
    /// The path of the resource, which starts with `/` and is at most
    /// [`limits::PATH_BYTES`](crate::limits::PATH_BYTES) long.
    pub path: String,
    /// The resource type, which is the name under which the resource's state machine is registered.
    pub kind: String,
    /// The encoded configuration, or empty to use the defaults of the resource type. The configuration is
    /// only used if this command creates the resource.
    pub configuration: Bytes,
    /// Whether to reuse the session's existing instance of the resource.
    pub sharing: Sharing,
}

/// A command that deletes a resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteResource {
    /// The path of the resource.
    pub path: String,
    /// Whether to delete the resource even if it is in use. Anything that sessions hold there, such as a
    /// lock, is revoked first.
    pub force: bool,
}

/// The response to a [`DeleteResource`] command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeleteReply {
    /// The resource was deleted. Clients that have it open get [`OperationStatus::Deleted`] from their next
    /// operation.
    Deleted,
    /// No resource exists at the path.
    NotThere,
    /// The resource is in use, and `force` was not set.
    InUse,
    /// The resource's locks or other grants are being revoked. The resource will be deleted once each holder
    /// has released its grant or lost its session.
    Revoking,
}

/// Whether opening a resource reuses the session's existing instance of the resource or creates a new
/// instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sharing {
    /// Reuses the instance that the session already has at the path, or creates one if there is none.
    Shared,
    /// Always creates a new instance.
    Own,
}

/// The response to an [`OpenResource`] command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OpenReply {
    /// The resource was opened.
    Opened {
        /// The ID of the new or reused instance.
        instance: InstanceId,
        /// The ID of the resource.
        resource: ResourceId,
    },
    /// A resource of a different type already exists at the path. Contains the name of that type.
    WrongKind(String),
    /// The resource type isn't enabled in the cluster.
    UnknownKind,
    /// The path is malformed or too long.
    BadPath,
    /// The resource's configuration is malformed.
    BadConfiguration,
}

/// The header of an operation, which identifies the resource instance and the operation to run on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The ID of the resource instance.
    pub instance: InstanceId,
    /// The number of the operation within its resource type.
    pub number: u16,
}

/// Indicates whether an [`Operation`] reached its resource. The response to an operation starts with this
/// status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationStatus {
    /// The operation reached the resource. The resource's own response follows the status.
    Ok,
    /// The session has no resource instance with the given ID.
    UnknownInstance,
    /// The resource was deleted.
    Deleted,
    /// The resource type has no such operation in the version that the cluster has enabled.
    UnknownOperation,
    /// The body of the operation couldn't be decoded.
    Malformed,
}

impl Operation {
    /// Returns the bytes that precede the operation's body in an envelope.
    #[doc(hidden)]
    #[must_use]
    pub fn head(&self) -> codec::Head {
        codec::Head::new(OPERATION, self)
    }
}

impl Envelope {
    /// Encodes the body of a command or query.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        match self {
            Envelope::Open(open) => codec::tagged(OPEN, open, &[]),
            Envelope::Operation(operation, body) => codec::tagged(OPERATION, operation, body),
            Envelope::Delete(delete) => codec::tagged(DELETE, delete, &[]),
            Envelope::Exists(path) => codec::tagged(EXISTS, path, &[]),
        }
    }

    /// Encodes an [`Envelope::Operation`], serializing `body` directly into it. Returns `None` if the body
    /// fails to serialize.
    #[must_use]
    pub fn encode_operation<T: Serialize + ?Sized>(operation: &Operation, body: &T) -> Option<Bytes> {
        let out = alloc::vec![OPERATION];
        let out = postcard::to_extend(operation, out).ok()?;
        postcard::to_extend(body, out).ok().map(Bytes::from)
    }

    /// Decodes an envelope. An operation's body is a slice of `bytes` rather than a copy.
    ///
    /// # Errors
    /// Returns an error if the bytes aren't a valid envelope.
    #[inline]
    pub fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        let (tag, rest) = bytes.split_first().ok_or(DecodeError::Truncated)?;
        match *tag {
            OPEN => codec::from_bytes(rest).map(Envelope::Open),
            OPERATION => {
                let (operation, body) = codec::take_after_prefix(1, bytes)?;
                Ok(Envelope::Operation(operation, body))
            }
            DELETE => codec::from_bytes(rest).map(Envelope::Delete),
            EXISTS => codec::from_bytes(rest).map(Envelope::Exists),
            other => Err(DecodeError::UnknownKind(other)),
        }
    }

    /// Returns the resource instance that an encoded envelope is for, or `None` if the envelope isn't an
    /// operation.
    #[must_use]
    pub fn instance(bytes: &Bytes) -> Option<InstanceId> {
        let (operation, _): (Operation, _) =
            postcard::take_from_bytes(bytes.strip_prefix(&[OPERATION])?).ok()?;
        Some(operation.instance)
    }
}
