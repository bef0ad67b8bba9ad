//! Configurations of `#[create]` that have no `Default`.
//!
//! [`Resource::Configuration`](crate::Resource::Configuration) demands `Default`, and a macro can't see
//! whether a type has it. So the written code asks the compiler through [`Probe`], and wraps a type without
//! it in [`Required`].

use std::marker::PhantomData;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::resource::BadConfiguration;
use crate::encoding::opaque::Opaque;
use crate::error::ResourceError;

/// A configuration without a default. It is encoded as `C` itself, so a later release of the program can give
/// `C` a default.
///
/// The default of this type is no configuration. It opens an existing resource, and creates none.
#[derive(Debug)]
pub struct Required<C>(Option<C>);

impl<C> Default for Required<C> {
    fn default() -> Self {
        Required(None)
    }
}

impl<C> From<C> for Required<C> {
    fn from(configuration: C) -> Self {
        Required(Some(configuration))
    }
}

impl<C: Serialize> Serialize for Required<C> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            Some(configuration) => configuration.serialize(serializer),
            None => serializer.serialize_unit(),
        }
    }
}

impl<'de, C: Deserialize<'de>> Deserialize<'de> for Required<C> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        C::deserialize(deserializer).map(Self::from)
    }
}

/// Tells whether the concrete type `C` has `Default`. The inherent constant hides that of [`LacksDefault`]
/// where it applies.
#[derive(Debug)]
pub struct Probe<C>(PhantomData<C>);

impl<C: Default> Probe<C> {
    /// The type has `Default`.
    pub const HAS_DEFAULT: bool = true;
}

/// The answer of a [`Probe`] for all other types.
pub trait LacksDefault {
    /// The type lacks `Default`.
    const HAS_DEFAULT: bool = false;
}

impl<C> LacksDefault for Probe<C> {}

/// Chooses a [`Form`] by the answer of a [`Probe`].
#[derive(Debug)]
pub struct HasDefault<const ANSWER: bool>;

/// How the author's type `C` becomes the configuration of a resource.
pub trait Form<C> {
    /// The configuration of the resource.
    type Configuration;

    /// Calls `open` with the configuration.
    ///
    /// # Errors
    /// If it can't be encoded.
    fn send<T>(written: &C, open: impl FnOnce(&Self::Configuration) -> T) -> Result<T, ResourceError>;

    /// Returns the argument of `#[create]`.
    ///
    /// # Errors
    /// If the client has named no configuration.
    fn received(configuration: Self::Configuration) -> Result<C, BadConfiguration>;
}

impl<C> Form<C> for HasDefault<true> {
    type Configuration = C;

    fn send<T>(written: &C, open: impl FnOnce(&C) -> T) -> Result<T, ResourceError> {
        Ok(open(written))
    }

    fn received(configuration: C) -> Result<C, BadConfiguration> {
        Ok(configuration)
    }
}

impl<C: Serialize + DeserializeOwned> Form<C> for HasDefault<false> {
    type Configuration = Required<C>;

    fn send<T>(written: &C, open: impl FnOnce(&Required<C>) -> T) -> Result<T, ResourceError> {
        // `C` need not be `Clone`.
        let copy = Opaque::new(written)?.read().map_err(ResourceError::Refused)?;
        Ok(open(&Required(Some(copy))))
    }

    fn received(configuration: Required<C>) -> Result<C, BadConfiguration> {
        configuration.0.ok_or(BadConfiguration)
    }
}
