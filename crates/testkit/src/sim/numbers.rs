//! Settings by name, for plans. A plan keeps its meaning even if seeds draw other settings later.

use std::collections::BTreeMap;

use ron::Value;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::settings::Settings;
use super::versions::{Beginning, Version};

impl Settings {
    /// Name and value of each setting.
    pub(super) fn numbers(&self) -> BTreeMap<String, Value> {
        let text = ron::to_string(self).expect("settings are plain data");
        ron::from_str(&text).expect("a structure with flattened fields is written as a map")
    }

    /// Returns these settings with some values replaced.
    pub(super) fn with(&self, changes: &BTreeMap<String, Value>) -> Result<Settings, String> {
        let mut all = self.numbers();
        for (name, value) in changes {
            all.insert(name.clone(), value.clone()).ok_or(format!("no setting is called `{name}`"))?;
        }
        Value::Map(all.into_iter().collect()).into_rust().map_err(|error| format!("settings: {error}"))
    }
}

impl Serialize for Beginning {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        ((self.earlier.map, self.earlier.lock), self.servers).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Beginning {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let ((map, lock), servers) = Deserialize::deserialize(deserializer)?;
        Ok(Beginning { earlier: Version { map, lock }, servers })
    }
}
