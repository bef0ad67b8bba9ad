//! Values that a resource stores without decoding them.

use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::encoding::{Encoder, EncodingError, decode_value};
use crate::error::ResourceError;

/// The encoder for opaque values. An `Opaque` is created without a client, so the client's size limit isn't
/// known yet. This encoder rejects only values that are too large for any client to send.
const ENCODER: Encoder = Encoder::new(32 << 20);

/// An encoded value that a resource stores without ever reading it. Only clients encode and decode the value.
///
/// The argument types of a deployed operation can never change. If you wrap an argument in `Opaque`, the
/// servers see only bytes, so you can later change `T` under serde's usual compatibility rules.
///
/// ```
/// use atomix_resource::Opaque;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct Note { text: String }
///
/// /// The same type in the next version of the application.
/// #[derive(Serialize, Deserialize)]
/// struct LaterNote { text: String, author: Option<String> }
///
/// let note = Opaque::new(&Note { text: "Row 7 is loud".into() })?;
/// let later: LaterNote = note.with_type().read()?;
/// assert_eq!((later.text.as_str(), later.author), ("Row 7 is loud", None));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Serialize, Deserialize)]
#[serde(transparent, bound = "")]
pub struct Opaque<T> {
    encoded: Bytes,
    value: PhantomData<fn() -> T>,
}

impl<T> Opaque<T> {
    /// Encodes a value so that a resource can store it.
    ///
    /// # Errors
    /// Returns [`ResourceError::Refused`] if the value can't be encoded, or can't be decoded again. Returns
    /// [`NotDone::TooLarge`](crate::NotDone::TooLarge) if the encoded value is larger than 32 MiB.
    pub fn new(value: &T) -> Result<Self, ResourceError>
    where
        T: Serialize + DeserializeOwned,
    {
        let encoded = ENCODER.readable_value::<T, T>(value).map_err(EncodingError::not_sent)?;
        Ok(Opaque { encoded, value: PhantomData })
    }

    /// Decodes the value.
    ///
    /// # Errors
    /// Fails if the bytes aren't a valid `T`, for example because another version of your application wrote a
    /// value that `T` can't represent.
    pub fn read(&self) -> Result<T, EncodingError>
    where
        T: DeserializeOwned,
    {
        decode_value(&self.encoded)
    }

    /// Changes the type that the value will be decoded as, without changing its bytes.
    #[must_use]
    pub fn with_type<U>(self) -> Opaque<U> {
        Opaque { encoded: self.encoded, value: PhantomData }
    }
}

impl<T> Clone for Opaque<T> {
    fn clone(&self) -> Self {
        Opaque { encoded: self.encoded.clone(), value: PhantomData }
    }
}

impl<T> PartialEq for Opaque<T> {
    fn eq(&self, other: &Self) -> bool {
        self.encoded == other.encoded
    }
}

impl<T> Eq for Opaque<T> {}

impl<T> fmt::Debug for Opaque<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Opaque({} bytes)", self.encoded.len())
    }
}
