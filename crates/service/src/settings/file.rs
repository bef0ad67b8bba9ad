//! Reads settings from a TOML configuration file.

use std::ffi::OsString;
use std::path::Path;

use toml::de::{DeTable, DeValue};

use super::layers::{LayerValue, Setting};
use super::sources::read_text;
use crate::error::{Result, invalid};

/// Returns the settings in a configuration file, in the order in which they appear.
pub(super) fn read(path: &Path) -> Result<Vec<LayerValue>> {
    let text = read_text(path).map_err(|problem| invalid!("{}: {problem}", path.display()))?;
    let place = |offset| {
        format!("{}:{}", path.display(), 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count())
    };
    let table = DeTable::parse(&text).map_err(|error| {
        let place = place(error.span().map_or(0, |span| span.start));
        let advice = "specify each setting only once, in the form name = \"value\", using plain spaces \
            and straight quotes";
        invalid!("{place}: {}; {advice}", error.message())
    })?;
    let mut entries = Vec::from_iter(table.get_ref());
    entries.sort_by_key(|(key, _)| key.span().start);
    let mut layer = Vec::<LayerValue>::new();
    for (key, value) in entries {
        let source = place(key.span().start);
        let key = key.get_ref();
        let value = value.get_ref();
        if value.is_table() {
            let advice = "put all settings at the top level, as in tls-ca = \"ca.pem\"";
            return Err(invalid!(
                "{source}: `{key}` is a section, but this file doesn't support sections: {advice}"
            ));
        }
        let setting = find(key).map_err(|problem| invalid!("{source}: {problem}"))?;
        if let Some(earlier) = layer.iter().find(|given| given.setting.name() == setting.name()) {
            return Err(invalid!(
                "{source}: `{key}` is already set at {}: remove one of them",
                earlier.source
            ));
        }
        let values = match value {
            DeValue::Array(items) if setting.is_list() => items.iter().map(|item| item.get_ref()).collect(),
            value => vec![value],
        };
        let texts: Result<_, _> = values.into_iter().map(|value| as_text(setting, value, path)).collect();
        let texts = texts.map_err(|problem| invalid!("{source}: `{key}` {problem}"))?;
        layer.push(LayerValue { setting, texts, source });
    }
    layer.retain(|given| !given.texts.is_empty());
    Ok(layer)
}

/// Looks up the setting for a key, ignoring case and treating `_` as `-`. The error suggests a similar name
/// if there is one.
fn find(key: &str) -> Result<Setting, String> {
    let name = key.to_lowercase().replace('_', "-");
    let likeness = |setting: &Setting| strsim::jaro_winkler(&name, setting.name());
    match Setting::all().max_by(|a, b| likeness(a).total_cmp(&likeness(b))) {
        Some(setting) if setting.name() == name => Ok(setting),
        Some(nearest) if likeness(&nearest) > 0.7 => {
            Err(format!("there is no setting `{key}`: did you mean `{}`?", nearest.name()))
        }
        _ => Err(format!("there is no setting `{key}`: run `atomix serve --help` to list the settings")),
    }
}

/// Converts a TOML value into the argument for the equivalent flag. Relative paths are resolved against the
/// directory that contains `file`.
fn as_text(setting: Setting, value: &DeValue<'_>, file: &Path) -> Result<OsString, String> {
    match (value, setting.unit()) {
        (DeValue::String(text), _) if text.contains('\u{fffd}') => {
            Err("contains an invalid character: save the file as UTF-8".into())
        }
        (DeValue::String(text), _) if setting.is_path() && text.starts_with("~/") => {
            Err("begins with `~`, which isn't expanded in this file: use the full path".into())
        }
        (DeValue::String(text), _) if setting.is_path() && !text.is_empty() => {
            Ok(file.parent().unwrap_or(file).join(&**text).into())
        }
        (DeValue::String(text), _) => Ok(text.trim().into()),
        (DeValue::Boolean(is_on), "BOOL") => Ok(is_on.to_string().into()),
        (DeValue::Integer(number), "NUMBER" | "BYTES") => Ok(number.to_string().into()),
        (DeValue::Integer(_) | DeValue::Float(_), "DURATION") => {
            Err("must be a quoted duration with a unit, such as \"50ms\" or \"5s\"".into())
        }
        (value, unit) => {
            let form = match unit {
                "BOOL" => "true or false".into(),
                "NUMBER" => "a whole number".into(),
                "BYTES" => "a size such as \"16MiB\"".into(),
                unit => format!("\"{unit}\", in quotes"),
            };
            Err(format!("has the wrong type ({}): use {form}", value.type_str()))
        }
    }
}
