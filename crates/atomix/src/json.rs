//! Checks of JSON that a parser accepts, but would store as something else than was written.

use std::collections::HashSet;

use atomix_resource::encoding::Any;

/// Returns a key that an object has twice.
#[must_use]
pub fn repeated_key(value: &Any) -> Option<&str> {
    match value {
        Any::List(elements) => elements.iter().find_map(repeated_key),
        Any::Map(entries) => {
            let mut keys = HashSet::new();
            entries.iter().find_map(|(key, value)| match key {
                Any::Text(key) if !keys.insert(key) => Some(key.as_str()),
                _ => repeated_key(value),
            })
        }
        _ => None,
    }
}

/// Returns an integer outside of quotes that fits neither an `i64` nor a `u64`.
#[must_use]
pub fn too_long_integer(json: &str) -> Option<&str> {
    let mut is_quoted = false;
    let mut before = ' ';
    let outside = json.split(|character: char| {
        is_quoted ^= character == '"' && before != '\\';
        before = if before == '\\' { ' ' } else { character };
        is_quoted || !character.is_ascii_digit() && !matches!(character, '.' | 'e' | 'E' | '+' | '-')
    });
    let is_integer = |part: &&str| {
        let digits = part.strip_prefix('-').unwrap_or(part);
        !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
    };
    outside.filter(is_integer).find(|part| part.parse::<i64>().is_err() && part.parse::<u64>().is_err())
}
