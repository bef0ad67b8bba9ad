//! How a command or query names its resource. Only the `resource` crate and the layers above it interpret the
//! bodies (M1).

use alloc::string::String;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec::{self, DecodeError};
use crate::ids::{InstanceId, ResourceId};
use crate::tags::{DELETE, EXISTS, OPEN, OPERATION};

/// The body of a session's command or query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Envelope {
    /// Opens the resource at a path, and creates it if there is none. The reply is an [`OpenReply`].
    Open(OpenResource),
    /// An operation of an open resource.
    Operation(Operation, Bytes),
    /// Deletes the resource at a path. A command; the reply is a [`DeleteReply`].
    Delete(DeleteResource),
    /// Asks for the kind of the resource at a path. A query; the answer is an `Option<String>`.
    Exists(String),
}

/// Opens a resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenResource {
    /// Path of the resource: `/` and names, at most [`limits::PATH_BYTES`](crate::limits::PATH_BYTES).
    pub path: String,
    /// Name under which the resource's state machine is registered.
    pub kind: String,
    /// Configuration of the kind; empty for its defaults. Only the command that creates the resource uses it.
    pub configuration: Bytes,
    /// Which instance the client wants.
    pub sharing: Sharing,
}

/// Deletes a resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteResource {
    /// Path of the resource.
    pub path: String,
    /// Whether to delete the resource also while it is in use. Then its grants are revoked first.
    pub force: bool,
}

/// The reply to [`DeleteResource`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeleteReply {
    /// The resource is deleted. Clients that have it open get [`OperationStatus::Deleted`] from their next
    /// operation.
    Deleted,
    /// No resource exists at the path.
    NotThere,
    /// The resource is in use, and `force` was not set.
    InUse,
    /// The grants of the resource are being revoked. It is deleted when the holder has released it, or the
    /// holder's session has ended.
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

/// Identifies an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// Id of the instance.
    pub instance: InstanceId,
    /// Number of the operation within its kind.
    pub number: u16,
}

/// The status at the start of the response to an [`Operation`], which tells whether the operation reached its
/// resource.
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

    /// Encodes an [`Envelope::Operation`] together with its body. `None` if the body's `Serialize` fails.
    #[must_use]
    pub fn encode_operation<T: Serialize + ?Sized>(operation: &Operation, body: &T) -> Option<Bytes> {
        let out = alloc::vec![OPERATION];
        let out = postcard::to_extend(operation, out).ok()?;
        postcard::to_extend(body, out).ok().map(Bytes::from)
    }

    /// Decodes an envelope. An operation's body shares `bytes`.
    ///
    /// # Errors
    /// If the bytes are not an envelope.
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

    /// Returns the instance of an encoded operation. `None` if the envelope is not an operation.
    #[must_use]
    pub fn instance(bytes: &Bytes) -> Option<InstanceId> {
        let (operation, _): (Operation, _) =
            postcard::take_from_bytes(bytes.strip_prefix(&[OPERATION])?).ok()?;
        Some(operation.instance)
    }
}
