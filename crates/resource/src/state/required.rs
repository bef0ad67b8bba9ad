//! Support for `#[create]` methods whose configuration type doesn't implement `Default`.
//!
//! [`Resource::Configuration`](crate::Resource::Configuration) requires `Default`, but a macro can't tell
//! whether a type implements it. The generated code therefore uses [`Probe`] to find out at compile time, and
//! wraps the type in [`Required`] if it doesn't.

use std::marker::PhantomData;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::resource::BadConfiguration;
use crate::encoding::opaque::Opaque;
use crate::error::ResourceError;

/// Wraps a configuration type `C` that doesn't implement `Default`, so that it can be used as a resource's
/// configuration.
///
/// The default value of this wrapper contains no configuration. It can open an existing resource, but it
/// can't create one.
///
/// The wrapper is encoded exactly like `C`, so a later version of the application can add a `Default`
/// implementation to `C`.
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

/// Detects at compile time whether the concrete type `C` implements `Default`.
///
/// If it does, the inherent constant `HAS_DEFAULT` takes precedence over the one from [`LacksDefault`].
#[derive(Debug)]
pub struct Probe<C>(PhantomData<C>);

impl<C: Default> Probe<C> {
    /// Always `true`, because this constant exists only if `C` implements `Default`.
    pub const HAS_DEFAULT: bool = true;
}

/// Provides the result of a [`Probe`] for types that don't implement `Default`.
pub trait LacksDefault {
    /// Always `false`, because this constant is used only if the type doesn't implement `Default`.
    const HAS_DEFAULT: bool = false;
}

impl<C> LacksDefault for Probe<C> {}

/// Selects an implementation of [`Form`] based on the result of a [`Probe`].
#[derive(Debug)]
pub struct HasDefault<const ANSWER: bool>;

/// Converts between the argument type `C` of a `#[create]` method and the resource's configuration type.
pub trait Form<C> {
    /// The resource's configuration type, which is either `C` or `Required<C>`.
    type Configuration;

    /// Converts `written` to the resource's configuration type, and calls `open` with it.
    ///
    /// # Errors
    /// Fails if the configuration can't be encoded.
    fn send<T>(written: &C, open: impl FnOnce(&Self::Configuration) -> T) -> Result<T, ResourceError>;

    /// Converts a configuration that a client sent into the argument of the `#[create]` method.
    ///
    /// # Errors
    /// Fails if `C` has no default and the client didn't provide a configuration.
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
        // Copy the configuration by encoding and decoding it, because `C` may not implement `Clone`.
        let copy = Opaque::new(written)?.read().map_err(ResourceError::Refused)?;
        Ok(open(&Required(Some(copy))))
    }

    fn received(configuration: Required<C>) -> Result<C, BadConfiguration> {
        configuration.0.ok_or(BadConfiguration)
    }
}
