//! Settings by name, for plans. A plan keeps its meaning even if seeds draw other settings later.

use std::collections::BTreeMap;

use ron::Value;

use super::settings::Settings;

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
