//! Finds a write that edits a value in plain JSON, and would lose its stored types (see `json::edits`).

use atomix::{Error, MapError, ValueError};

use super::conditions::Condition;
use super::effects::Effect;
use super::handles::Handles;
use super::plan::{Place, Plan};
use crate::json::edits;

impl Plan {
    /// Returns the first write that replaces a required version of a value and would change its types, along
    /// with a description of that change. You must open every part's resource in `handles` first.
    ///
    /// # Errors
    /// Returns the part whose stored value couldn't be fetched, and the reason.
    pub async fn lossy_edit(&self, handles: &Handles) -> Result<Option<(&Place, String)>, (&Place, Error)> {
        for (place, effect) in &self.effects {
            let path = &place.path;
            let mut conditions = self.conditions.iter().filter(|(other, _)| other.path == *path);
            let edit = conditions.find_map(|(_, condition)| match (condition, effect) {
                (Condition::MapVersion(read, version), Effect::MapPut(key, value, _)) if read == key => {
                    Some((Some(key), version, value))
                }
                (Condition::ValueVersion(version), Effect::ValueSet(value, _)) => {
                    Some((None, version, value))
                }
                _ => None,
            });
            let Some((key, version, edited)) = edit.filter(|edit| edits::may_lose_types(edit.2)) else {
                continue;
            };
            // The caller can't have edited a value that is unreadable.
            let stored = match key {
                Some(key) => match handles.maps[path].get_versioned(key).await {
                    Err(MapError::Unreadable(_)) => None,
                    stored => stored.map_err(|error| (place, error.into()))?,
                },
                None => match handles.values[path].get_versioned().await {
                    Err(ValueError::Unreadable(_)) => None,
                    stored => stored.map_err(|error| (place, error.into()))?,
                },
            };
            if let Err(loss) = edits::check(stored.as_ref(), version.index(), edited) {
                return Ok(Some((place, loss)));
            }
        }
        Ok(None)
    }
}
