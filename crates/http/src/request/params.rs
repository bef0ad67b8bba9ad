//! Extractors for the resource path and the query parameters.

use atomix::ResourceError;
use atomix::resource::is_valid_path;
use atomix::resource::text::brief;
use axum::extract::{FromRequestParts, Query, RawPathParams};
use axum::http::Uri;
use axum::http::request::Parts;
use serde::Deserialize;
use serde::de::value::{self, MapDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor};
use utoipa::IntoParams;

use super::style::TAGGED;
use crate::problem::{Problem, Result};

/// The resource path from a route's `{*path}` parameter.
#[derive(IntoParams)]
#[into_params(names("path"), parameter_in = Path)]
pub(crate) struct At(
    /// The path of the resource, such as `config/prices`.
    #[param(example = "examples/one", min_length = 1)]
    pub(crate) String,
);

impl<S: Send + Sync> FromRequestParts<S> for At {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let params = RawPathParams::from_request_parts(parts, state).await.map_err(Problem::malformed)?;
        // Use the last parameter, because an application that nests the router may have parameters in its
        // prefix.
        let written = params.iter().last().map_or("", |(_, value)| value);
        let path = format!("/{}", written.strip_prefix('/').unwrap_or(written));
        if is_valid_path(&path) { Ok(At(path)) } else { Err(ResourceError::BadPath(path).into()) }
    }
}

/// Extracts the query parameters. `T` should deny unknown fields, so that a misspelled parameter isn't
/// ignored.
pub(crate) struct Params<T>(pub(crate) T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Params<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        // Every route accepts `tagged`, which the middleware has already handled.
        parse(&parts.uri, |name| name != TAGGED).map(Params)
    }
}

/// Parses the query parameters whose names `is_wanted` accepts.
pub(super) fn parse<T: DeserializeOwned>(uri: &Uri, is_wanted: fn(&str) -> bool) -> Result<T> {
    // The query parser replaces invalid UTF-8, which could turn different keys into the same one.
    if !is_text(uri.query().unwrap_or_default()) {
        return Err(Problem::malformed(
            "the query string is not UTF-8: encode parameters as UTF-8 before percent-encoding them",
        ));
    }
    let Query::<Vec<(String, String)>>(pairs) = Query::try_from_uri(uri).map_err(Problem::malformed)?;
    let wanted = pairs.iter().filter(|(name, _)| is_wanted(name));
    let parameters = wanted.map(|(name, text)| (&**name, Parameter { name, text }));
    let params = T::deserialize(MapDeserializer::new(parameters));
    params.map_err(|error| Problem::malformed(format!("the query can't be read: {error}")))
}

/// Parses an integer. Also accepts forms like `1500.0` and `1e3`, which applications often produce when they
/// compute a duration.
pub(crate) fn whole_number(text: &str) -> Option<i128> {
    /// A float of this magnitude or more may have been rounded.
    const EXACT: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
    let float = || text.parse::<f64>().ok().filter(|float| float.fract() == 0.0 && float.abs() < EXACT);
    text.parse().ok().or_else(|| float().map(|float| float as i128))
}

/// A deserializer for one query parameter. It accepts the forms that common languages produce, such as `True`
/// and `1500.0`.
struct Parameter<'a> {
    name: &'a str,
    text: &'a str,
}

impl Parameter<'_> {
    fn wrong(&self, wanted: &str) -> value::Error {
        value::Error::custom(format!("`{}` is `{}`, but must be {wanted}", self.name, brief(self.text)))
    }

    fn name_in(&self, error: value::Error) -> value::Error {
        value::Error::custom(format!("`{}`: {error}", self.name))
    }
}

impl IntoDeserializer<'_> for Parameter<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! as_integer {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, value::Error> {
            self.deserialize_i64(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for Parameter<'_> {
    type Error = value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, value::Error> {
        visitor.visit_str(self.text).map_err(|error| self.name_in(error))
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, value::Error> {
        let flag = self.text.to_ascii_lowercase().parse().map_err(|_| self.wrong("true or false"))?;
        visitor.visit_bool(flag)
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, value::Error> {
        let number = whole_number(self.text).ok_or_else(|| self.wrong("a whole number"))?;
        let visited = match (u64::try_from(number), i64::try_from(number)) {
            (Ok(number), _) => visitor.visit_u64(number),
            (_, Ok(number)) => visitor.visit_i64(number),
            _ => return Err(self.wrong("a whole number that fits in 64 bits")),
        };
        visited.map_err(|error| self.name_in(error))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, value::Error> {
        visitor.visit_some(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, value::Error> {
        visitor.visit_enum(self.text.into_deserializer()).map_err(|error| self.name_in(error))
    }

    as_integer!(deserialize_i8 deserialize_i16 deserialize_i32 deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64);

    serde::forward_to_deserialize_any! {
        f32 f64 char str string bytes byte_buf unit unit_struct newtype_struct seq tuple tuple_struct map struct
        identifier ignored_any
    }
}

/// An extractor that rejects all query parameters, for routes that have none.
pub(crate) type NoParams = Params<Nothing>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Nothing {}

fn is_text(query: &str) -> bool {
    percent_encoding::percent_decode_str(query).decode_utf8().is_ok()
}
