//! Converts keys and values of any type to and from JSON.

use atomix::json::{repeated_key, restore_integers};
use atomix::resource::encoding::Any;
use atomix::{MapError, ResourceError};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::Style;
use super::tags::{with_tags, without_tags};

/// Any JSON value.
#[derive(Clone, Debug, ToSchema)]
#[schema(value_type = Value)]
pub struct Data(pub Any);

/// Serializes any stored value, including ones that JSON can't represent directly, such as a map whose keys
/// are lists.
impl Serialize for Data {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if Style::current().is_response_tagged
            && let Some(tagged) = with_tags(self.0.clone(), usize::MAX)
        {
            return tagged.serialize(serializer);
        }
        match RawValue::from_string(self.0.to_string()) {
            Ok(json) => json.serialize(serializer),
            // Map keys that are nested too deeply within other keys don't print as valid JSON, so fall back
            // to a string.
            Err(_) => serializer.collect_str(&self.0),
        }
    }
}

/// Deserializes any JSON value, preserving integers of up to 128 bits.
impl<'de> Deserialize<'de> for Data {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Box::<RawValue>::deserialize(deserializer)?;
        let Data(value) = Data::from_plain(json.get()).map_err(de::Error::custom)?;
        if !Style::current().is_request_tagged {
            return Ok(Data(value));
        }
        let value = without_tags(value).map_err(de::Error::custom)?;
        match repeated_key(&value) {
            Some(_) => Err(de::Error::custom("a `$map` has the same key twice")),
            None => Ok(Data(value)),
        }
    }
}

impl Data {
    /// Parses JSON that has no tags, regardless of the current request's style.
    pub(crate) fn from_plain(json: &str) -> serde_json::Result<Self> {
        let mut value = serde_json::from_str(json)?;
        restore_integers(&mut value, json);
        Ok(Data(value))
    }
}

/// Returns the key that the user probably meant by the string `key`. For example, returns the number `7` for
/// `"7"` if the collection contains the number but not the string.
///
/// If a collection had both `7` and `"7"`, an application could no longer read all of its keys as one type.
///
/// # Errors
/// Returns the error from `contains`, unless it only means that the collection can't have such a key.
pub async fn twin_in<F>(key: &Any, contains: impl Fn(&Any) -> F) -> Result<Option<Any>, MapError>
where
    F: Future<Output = Result<bool, MapError>>,
{
    let Any::Text(text) = key else { return Ok(None) };
    let twin = match Data::from_plain(text) {
        Ok(Data(Any::Text(_))) | Err(_) => return Ok(None),
        Ok(Data(twin)) => twin,
    };
    match contains(&twin).await {
        Ok(true) => Ok((!contains(key).await?).then_some(twin)),
        // These errors mean that the collection can't contain such a key.
        Ok(false) | Err(MapError::Resource(ResourceError::Unencodable | ResourceError::Refused(_))) => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
