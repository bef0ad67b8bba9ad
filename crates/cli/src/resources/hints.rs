//! Messages about arguments that are valid but probably don't do what the user meant. They only go to
//! standard error and never change an exit code, because scripts may pass such arguments on purpose.

use atomix::resource::encoding::Any;
use atomix_http::json::Lookalike;

use crate::exit::note;
use crate::output::text::excerpt;

/// Adds a hint to a "missing key" message if the collection contains the same key with a different type, such
/// as the number `7` instead of the string `"7"`.
pub(crate) fn with_lookalike(missing: String, found: Option<Lookalike>) -> String {
    match found {
        Some(found) => format!("{missing}, but it has {}", advice(&found, "--json")),
        None => missing,
    }
}

/// Warns that the collection contains the user's key only with a different type, such as the number `7`
/// instead of the string `"7"`. `flag` is the option that makes the command parse the key as JSON.
pub(crate) fn warn_of_lookalike(path: &str, found: Option<Lookalike>, flag: &str) {
    if let Some(found) = found {
        note(&format!(
            "warning: your input has a different type than the existing data: {path} has {}",
            advice(&found, flag)
        ));
    }
}

/// Returns whether a new key may have the wrong type by accident. `--json` applies to both the key and the
/// value, so it can unintentionally turn a key into a number. A quoted JSON string, on the other hand, is
/// clearly meant as text.
pub(crate) fn may_be_mistyped(key: &Any) -> bool {
    !matches!(key, Any::Text(_))
}

fn advice(found: &Lookalike, flag: &str) -> String {
    let arguments = Vec::from_iter(found.0.iter().map(argument)).join(" ");
    format!("{}. To use that, pass {arguments} with {flag}", found.describe())
}

/// Formats a key as JSON, quoted for a shell.
fn argument(key: &Any) -> String {
    let json = excerpt(&key.to_string());
    if json.chars().all(|c| c.is_ascii_alphanumeric() || c == '.' || c == '-') {
        json
    } else {
        format!("'{}'", json.replace('\'', r"'\''"))
    }
}
