//! Keys and values of any type.

use atomix::json::restore_integers;
use atomix::resource::encoding::Any;
use atomix::{MapError, ResourceError};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::value::RawValue;
use utoipa::ToSchema;

/// Any JSON value.
#[derive(Clone, Debug, ToSchema)]
#[schema(value_type = Value)]
pub struct Data(pub Any);

/// Also prints what JSON lacks, such as a map whose keys are lists.
impl Serialize for Data {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match RawValue::from_string(self.0.to_string()) {
            Ok(json) => json.serialize(serializer),
            // Keys inside several levels of keys have no form in JSON.
            Err(_) => serializer.collect_str(&self.0),
        }
    }
}

/// Keeps integers of up to 128 bits.
impl<'de> Deserialize<'de> for Data {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Box::<RawValue>::deserialize(deserializer)?;
        let mut value = serde_json::from_str(json.get()).map_err(de::Error::custom)?;
        restore_integers(&mut value, json.get());
        Ok(Data(value))
    }
}

/// Returns the key that a user has probably meant: the text `key` is new, and the collection has what it spells
/// in JSON. With both `7` and `"7"`, a program could no longer read the collection as one type.
///
/// # Errors
/// Those of `contains`.
pub async fn twin_in<F>(key: &Any, contains: impl Fn(&Any) -> F) -> Result<Option<Any>, MapError>
where
    F: Future<Output = Result<bool, MapError>>,
{
    let Any::Text(text) = key else { return Ok(None) };
    let twin = match serde_json::from_str(text) {
        Ok(Data(Any::Text(_))) | Err(_) => return Ok(None),
        Ok(Data(twin)) => twin,
    };
    match contains(&twin).await {
        Ok(true) => Ok((!contains(key).await?).then_some(twin)),
        // The collection can't have such a key.
        Ok(false) | Err(MapError::Resource(ResourceError::Unencodable | ResourceError::Refused(_))) => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
