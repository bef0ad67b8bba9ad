//! Checks for JSON that parses successfully, but that wouldn't be stored exactly as it was written.

use std::collections::HashSet;

use atomix_resource::encoding::Any;

/// Returns a key that appears twice in the same object, at any depth of `value`.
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

/// Returns `true` if a round trip through JSON would change `value`, so that an application may no longer be
/// able to read it.
///
/// For example, JSON can't represent bytes, 32-bit floats, NaN, infinity, or map keys that aren't strings.
#[must_use]
pub fn is_lossy(value: &Any) -> bool {
    match value {
        Any::Bytes(_) | Any::F32(_) => true,
        Any::F64(number) => !number.is_finite(),
        // JSON encodes both `Some(None)` and `None` as `null`.
        Any::Some(inner) => **inner == Any::Null || is_lossy(inner),
        Any::List(elements) => elements.iter().any(is_lossy),
        Any::Map(entries) => {
            entries.iter().any(|(key, value)| !matches!(key, Any::Text(_)) || is_lossy(value))
        }
        _ => false,
    }
}

/// Returns the first integer in `json` that fits in neither an `i128` nor a `u128`.
#[must_use]
pub fn too_long_integer(json: &str) -> Option<&str> {
    numbers(json).find(|number| is_integer(number) && integer(number).is_none())
}

/// Restores the integers wider than 64 bits in a value that was parsed from `json`. The parser rounds such
/// integers to floats.
pub fn restore_integers(value: &mut Any, json: &str) {
    // Skip the slow scan when possible. Every integer wider than 64 bits has at least 19 digits.
    if has_long_number(json) {
        restore(value, &mut numbers(json));
    }
}

/// Returns `true` if `json` contains enough consecutive digits to form an integer wider than 64 bits.
#[must_use]
pub fn has_long_number(json: &str) -> bool {
    json.as_bytes().split(|byte| !byte.is_ascii_digit()).any(|digits| digits.len() >= 19)
}

fn restore<'a>(value: &mut Any, numbers: &mut impl Iterator<Item = &'a str>) {
    match value {
        Any::List(elements) => elements.iter_mut().for_each(|element| restore(element, numbers)),
        Any::Map(entries) => entries.iter_mut().for_each(|(_, value)| restore(value, numbers)),
        Any::Unsigned(_) | Any::Negative(_) => _ = numbers.next(),
        Any::F64(_) => {
            if let Some(exact) = numbers.next().and_then(integer).filter(|exact| *exact != Any::Negative(0)) {
                *value = exact;
            }
        }
        _ => {}
    }
}

/// Returns the number literals in `json` in order, skipping anything inside strings.
fn numbers(json: &str) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    let mut before = ' ';
    let outside = json.split(move |character: char| {
        is_quoted ^= character == '"' && before != '\\';
        before = if before == '\\' { ' ' } else { character };
        is_quoted || !character.is_ascii_digit() && !matches!(character, '.' | 'e' | 'E' | '+' | '-')
    });
    outside.filter(|part| part.bytes().any(|byte| byte.is_ascii_digit()))
}

fn is_integer(number: &str) -> bool {
    number.strip_prefix('-').unwrap_or(number).bytes().all(|byte| byte.is_ascii_digit())
}

fn integer(number: &str) -> Option<Any> {
    if number.starts_with('-') {
        number.parse().ok().map(Any::Negative)
    } else {
        number.parse().ok().map(Any::Unsigned)
    }
}
