//! Parses the fields of one part of a transaction.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use atomix::messaging::journal::Position;
use atomix::resource::encoding::Any;
use atomix::resource::text::shortened;
use atomix::{Index, Version};
use jiff::{SignedDuration, Span, SpanRelativeTo};

/// The maximum edit distance at which an error message suggests a known name for a misspelled one.
const MAX_TYPOS: usize = 2;

/// How many characters of the user's input an error message quotes.
const SHOWN: usize = 100;

/// The result of parsing. The error is a message that explains the problem and how to fix it.
pub(super) type Parsed<T> = Result<T, String>;

/// Shortens the user's input for quoting in an error message.
pub(super) fn excerpt(text: &str) -> String {
    shortened(text, SHOWN, 0)
}

/// Parses a duration such as `50ms`, `1.5s`, `2m`, `1h` or `1.5d`. Units can be combined in descending order,
/// as in `1h30m`.
///
/// # Errors
/// Returns a message that explains why `text` isn't a valid duration.
pub fn duration(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    if text.parse::<u64>().is_ok() {
        return Err(format!("`{text}` needs a unit: ms, s, m, h or d"));
    }
    let parsed = span(text).or_else(|| fractional_days(text));
    // The library would read the comma in `1,500s` as a decimal point.
    let exact = parsed.filter(|time| time.subsec_nanos() % 1_000_000 == 0 && !text.contains(','));
    exact.and_then(|time| time.as_millis().try_into().ok()).map(Duration::from_millis).ok_or_else(|| {
        format!("`{text}` is not a duration such as 50ms, 1.5s, 1h30m or 7d, in whole milliseconds")
    })
}

fn span(text: &str) -> Option<SignedDuration> {
    // Only a `Span` can have days, and only a `SignedDuration` can be as long as clients make "forever".
    let with_days = |_| text.parse::<Span>()?.to_duration(SpanRelativeTo::days_are_24_hours());
    text.parse::<SignedDuration>().or_else(with_days).ok()
}

/// Parses a duration that ends in a fraction of days or weeks. The library allows fractions only up to hours.
fn fractional_days(text: &str) -> Option<SignedDuration> {
    let (whole, rest) = text.split_once('.').filter(|_| !text.starts_with('-'))?;
    let (fraction, unit) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit())?);
    let unit = Some(unit.trim_start()).filter(|unit| unit.chars().all(char::is_alphabetic))?;
    let hours = span(&format!("1{unit}"))?.as_hours().try_into().ok().filter(|hours| *hours > 1)?;
    span(&format!("{whole}{unit}"))?.checked_add(span(&format!("0.{fraction}h"))?.checked_mul(hours)?)
}

/// Returns the fields of a JSON object in their original order, including any duplicates.
pub(super) fn object(json: &Any) -> Option<Vec<(&str, &Any)>> {
    let Any::Map(entries) = json else { return None };
    let mut fields = Vec::new();
    for (name, value) in entries {
        let Any::Text(name) = name else { return None };
        fields.push((name.as_str(), value));
    }
    Some(fields)
}

/// Returns the end of the error message for an unknown name. It suggests a similar name if there is one, and
/// otherwise lists all known names.
pub(super) fn unknown(noun: &str, name: &str, known: &[&str]) -> String {
    let name = excerpt(name);
    let slips = |known: &str| strsim::damerau_levenshtein(&name.to_lowercase(), known);
    let nearest = known.iter().min_by_key(|known| slips(known));
    match nearest.filter(|nearest| slips(nearest) <= MAX_TYPOS.min(nearest.len() / 2)) {
        Some(nearest) => format!("no {noun} \"{name}\": did you mean \"{nearest}\"?"),
        None => format!("no {noun} \"{name}\": choose from \"{}\"", known.join("\", \"")),
    }
}

pub(super) struct Fields<'a>(pub(super) Vec<(&'a str, &'a Any)>);

impl Fields<'_> {
    pub(super) fn has(&self, name: &str) -> bool {
        self.get(name).is_ok()
    }

    /// Parses an optional field, returning `None` if it is omitted.
    pub(super) fn optional<'s, T>(
        &'s self,
        name: &str,
        parse: impl FnOnce(&'s Self, &str) -> Parsed<T>,
    ) -> Parsed<Option<T>> {
        self.has(name).then(|| parse(self, name)).transpose()
    }

    pub(super) fn key(&self) -> Parsed<Any> {
        self.get("key").cloned()
    }

    pub(super) fn value(&self) -> Parsed<Any> {
        self.get("value").cloned()
    }

    /// Returns the `value` field of a `long` operation.
    pub(super) fn number(&self) -> Parsed<i64> {
        self.integer("value", i64::MIN..=i64::MAX)
    }

    pub(super) fn ttl(&self) -> Parsed<Option<Duration>> {
        match self.optional("ttl", Self::duration)? {
            // Zero means "never expire" in some systems, and "expire immediately" in others.
            Some(Duration::ZERO) => {
                Err("\"ttl\" can't be zero: leave it out if the value should never expire".into())
            }
            ttl => Ok(ttl),
        }
    }

    pub(super) fn version(&self) -> Parsed<Version> {
        match self.index("version")? {
            Index::ZERO => {
                Err("0 is not a valid version: to check that no value exists, use \"map absent\" or \
                    \"value absent\""
                    .into())
            }
            index => Ok(index.into()),
        }
    }

    pub(super) fn index(&self, name: &str) -> Parsed<Index> {
        self.integer(name, 0..=u64::MAX).map(Index)
    }

    pub(super) fn position(&self, name: &str) -> Parsed<Position> {
        self.integer(name, 0..=u64::MAX).map(Position::from)
    }

    pub(super) fn text(&self, name: &str) -> Parsed<&str> {
        match self.get(name)? {
            Any::Text(text) => Ok(text),
            other => Err(wrong(name, other, "text in double quotes")),
        }
    }

    pub(super) fn flag(&self, name: &str) -> Parsed<bool> {
        match self.get(name)? {
            Any::Bool(flag) => Ok(*flag),
            other => Err(wrong(name, other, "true or false")),
        }
    }

    /// Parses a field that must be an object with string values.
    pub(super) fn texts(&self, name: &str) -> Parsed<Vec<(&str, &str)>> {
        let json = self.get(name)?;
        let not_texts = || wrong(name, json, "an object with string values");
        let Any::Map(fields) = json else { return Err(not_texts()) };
        let texts = fields.iter().map(|field| match field {
            (Any::Text(name), Any::Text(value)) => Ok((&name[..], &value[..])),
            _ => Err(not_texts()),
        });
        texts.collect()
    }

    pub(super) fn duration(&self, name: &str) -> Parsed<Duration> {
        duration(&excerpt(&self.literal(name)?)).map_err(|problem| format!("\"{name}\": {problem}"))
    }

    /// Parses an integer field. Quoted numbers are accepted too, because scripts often pass their variables
    /// that way.
    pub(super) fn integer<T: FromStr + Display>(&self, name: &str, range: RangeInclusive<T>) -> Parsed<T> {
        let json = self.get(name)?;
        let wanted = || format!("a whole number from {} to {}", range.start(), range.end());
        let number = crate::request::whole_number(self.literal(name)?.trim());
        number.and_then(|number| number.to_string().parse().ok()).ok_or_else(|| wrong(name, json, &wanted()))
    }

    /// Returns a field's value as text, without the quotes if it is a string.
    fn literal(&self, name: &str) -> Parsed<String> {
        Ok(match self.get(name)? {
            Any::Text(text) => text.clone(),
            other => other.to_string(),
        })
    }

    pub(super) fn get(&self, name: &str) -> Parsed<&Any> {
        let found = self.0.iter().find(|(field, _)| *field == name);
        found.map(|(_, json)| *json).ok_or_else(|| format!("the field \"{name}\" is missing: add it"))
    }
}

fn wrong(name: &str, json: &Any, wanted: &str) -> String {
    format!("\"{name}\" is {}: write {wanted}", excerpt(&json.to_string()))
}
