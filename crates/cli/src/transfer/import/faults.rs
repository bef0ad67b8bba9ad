//! Explains why a line of an import can't be parsed. Serde's own errors mention Rust types, and don't say
//! which field is invalid. They have no public codes either, so this module reads their messages.

use serde_json::{Error, Value, json};

use crate::output::text::excerpt;
use crate::transfer::line::Line;

const EXAMPLE: &str = r#"{"type":"map","path":"/users","key":"ada","value":1}"#;
/// The prefix of Serde's error for a missing field. Serde reports this error only if the other fields are
/// valid.
const MISSING: &str = "missing field ";

/// Returns the cause of `error`, and how to fix it, for a line that failed to parse.
pub(super) fn explain(text: &str, error: &Error) -> String {
    let fields = match serde_json::from_str::<Value>(text) {
        Ok(Value::Object(fields)) => fields,
        _ if text.starts_with('[') => {
            return "this is a JSON array; put each object on its own line with `jq -c '.[]'`".into();
        }
        Err(error) if text.starts_with('{') => return of_syntax(&error),
        _ => {
            return format!(
                "this is not a JSON object; each line must contain one object, such as {EXAMPLE}"
            );
        }
    };
    let Some(Value::String(kind)) = fields.get("type") else {
        return format!("the line needs a `type` field with a string value, as in {EXAMPLE}");
    };
    let words = message_of(error);
    if let Some(name) = words.strip_prefix(MISSING) {
        return format!("this `{kind}` line is missing the field {name}; add it");
    }
    if let Some(name) = words.strip_prefix("duplicate field ") {
        return format!("the field {name} appears twice; remove one");
    }
    // Find the invalid field by parsing each field on its own.
    let wrong = fields.get_key_value("type").into_iter().chain(&fields).find_map(|(name, value)| {
        let mut alone = json!({ "type": kind });
        alone[name.as_str()] = value.clone();
        let words = message_of(&serde_json::from_value::<Line>(alone).err()?);
        (!words.starts_with(MISSING)).then(|| of_field(name, value, &words))
    });
    wrong.unwrap_or(words)
}

/// Returns an error's message without its position, which is relative to the line rather than the file.
fn message_of(error: &Error) -> String {
    let position = format!(" at line {} column {}", error.line(), error.column());
    error.to_string().trim_end_matches(position.as_str()).to_owned()
}

fn of_syntax(error: &Error) -> String {
    if error.is_eof() {
        return "this JSON object is incomplete; check that the file isn't truncated, and put each object on \
            one line with `jq -c`".into();
    }
    let remedy = match message_of(error).as_str() {
        "trailing characters" => "put each object on its own line, with no comma after it",
        "trailing comma" => "remove the comma before the bracket",
        "number out of range" => "write a smaller number, or put it in quotes",
        "recursion limit exceeded" => "nest the value less deeply",
        words if words.contains("escape") || words.contains("control character") => {
            r"in a string, write a backslash as \\ and a tab as \t"
        }
        _ => "check the commas and brackets, and put field names and strings in double quotes",
    };
    format!("the JSON is invalid in column {}; {remedy}", error.column())
}

fn of_field(name: &str, value: &Value, words: &str) -> String {
    let expected = words.rsplit_once(", expected ").map_or("", |(_, expected)| expected);
    if let Some(rest) = words.strip_prefix("unknown field `") {
        let unknown = excerpt(rest.split('`').next().unwrap_or(name));
        let others =
            if expected.is_empty() { String::new() } else { format!(", or rename it to {expected}") };
        return format!("the field `{unknown}` is unknown; remove it{others}");
    }
    let wanted = match (name, expected) {
        _ if words.starts_with("unknown variant") => expected,
        ("backoff_ms", _) => "the initial and maximum delays, such as [1000,60000]",
        ("rate_limit", _) => r#"an object such as {"tasks":10,"period_ms":1000}"#,
        ("headers", _) => r#"a list of pairs of strings, such as [["name","value"]]"#,
        ("errors", _) => r#"a list such as [{"attempt":1,"reason":"Failed","text":"timeout"}]"#,
        ("layout", _) => "a number of shards, or a list of their names",
        (_, "a string") => "a string in double quotes",
        (_, "a boolean") => "true or false",
        (_, "i8") => "a whole number from -128 to 127",
        (_, "u32") => "a whole number from 0 to 4294967295",
        (_, "u64") => "a whole number from 0 to 18446744073709551615",
        _ => "it as `atomix export` does",
    };
    format!("`{name}` is {}; write {wanted}", excerpt(&value.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_names_its_field_and_the_remedy() {
        for (line, words) in [
            ("key,value", "not a JSON object"),
            ("5", "not a JSON object"),
            ("[{}]", "this is a JSON array"),
            ("{'type':'end'}", "column 2; check"),
            (r#"{"type":"end"},"#, "no comma after it"),
            (r#"{"key":1}"#, "needs a `type` field"),
            (r#"{"key":1,"type":"mapp"}"#, r#"`type` is "mapp"; write one of `export`"#),
            (r#"{"type":"map","key":1,"key":2}"#, "`key` appears twice"),
            (r#"{"type":"map","key":1,"path":5}"#, "`path` is 5; write a string"),
            (r#"{"type":"map","ttl_ms":"5s"}"#, r#"`ttl_ms` is "5s"; write a whole number"#),
            (r#"{"type":"task","priority":500}"#, "from -128 to 127"),
            (r#"{"type":"task","dead":1}"#, "true or false"),
            (r#"{"type":"task","headers":{}}"#, "a list of pairs"),
            (r#"{"type":"end","a":1}"#, "`a` is unknown; remove it"),
        ] {
            let Err(error) = serde_json::from_str::<Line>(line) else { panic!("{line} is accepted") };
            let said = explain(line, &error);
            assert!(said.contains(words), "{line}: {said}");
        }
    }
}
