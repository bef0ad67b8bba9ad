//! Shared parts of the `FromStr` implementations.

use alloc::format;
use alloc::string::String;
use core::fmt::{self, Display};
use core::time::Duration;

use crate::effect::{Effect, HasEffect};
use crate::text::brief;

/// The error returned when a string isn't a valid ID, token, version, rate or schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseError(String);

impl ParseError {
    /// Creates the error for `text`, which isn't a valid `what` for the given reason.
    #[doc(hidden)]
    #[must_use]
    pub fn new(text: &str, what: &str, reason: impl Display) -> Self {
        ParseError(format!("\"{}\" is not a valid {what}: {reason}", brief(text)))
    }
}

impl Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl core::error::Error for ParseError {}

impl HasEffect for ParseError {
    fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

crate::effect_methods!(ParseError);

/// The names of each unit of time, and its length in milliseconds.
const UNITS: [(&[&str], u64); 5] = [
    (&["d", "day", "days"], 86_400_000),
    (&["h", "hr", "hour", "hours"], 3_600_000),
    (&["m", "min", "minute", "minutes"], 60_000),
    (&["s", "sec", "second", "seconds"], 1_000),
    (&["ms"], 1),
];

/// Parses a positive period that consists of whole numbers and units, such as `90s` or `1h30m`. A unit alone,
/// such as `minute`, stands for one of that unit.
#[must_use]
pub fn period(text: &str) -> Option<Duration> {
    let length_of = |name: &str| UNITS.iter().find(|(names, _)| names.contains(&name)).map(|unit| unit.1);
    let mut rest = text.trim();
    if let Some(length) = length_of(rest) {
        return Some(Duration::from_millis(length));
    }
    let mut total = 0_u64;
    while !rest.is_empty() {
        let (count, tail) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit())?);
        let (unit, tail) = tail.split_at(tail.find(|c: char| c.is_ascii_digit()).unwrap_or(tail.len()));
        total = total.checked_add(count.parse::<u64>().ok()?.checked_mul(length_of(unit.trim())?)?)?;
        rest = tail;
    }
    (total > 0).then_some(Duration::from_millis(total))
}

/// Formats a period in the largest unit that expresses it exactly, so that [`period`] can parse it.
#[must_use]
pub fn period_text(period: Duration) -> String {
    let total = period.as_millis();
    let exact = UNITS.iter().find(|(_, length)| total.is_multiple_of(u128::from(*length)));
    let (names, length) = exact.unwrap_or(&UNITS[UNITS.len() - 1]);
    format!("{}{}", total / u128::from(*length), names[0])
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;
    use crate::{ClusterId, Index, SessionId};

    #[test]
    fn a_period_needs_whole_numbers_and_units() {
        let valid = [
            ("s", 1_000),
            ("250ms", 250),
            (" 5 minutes ", 300_000),
            ("1h30m", 5_400_000),
            ("7d", 604_800_000),
        ];
        for (text, length) in valid {
            let length = Duration::from_millis(length);
            assert_eq!((period(text), period(&period_text(length))), (Some(length), Some(length)), "{text}");
        }
        for text in ["", "5", "0s", "-5s", "1.5s", "1,500s", "1h30", "h30m", "5M", "5é", "99999999999999999d"]
        {
            assert_eq!(period(text), None, "{text}");
        }
    }

    #[test]
    fn an_id_is_parsed_from_its_displayed_form() {
        assert_eq!(Index(u64::MAX).to_string().parse(), Ok(Index(u64::MAX)));
        assert_eq!(ClusterId(0xab).to_string().parse(), Ok(ClusterId(0xab)));
        assert!("ab".parse::<ClusterId>().is_err(), "a shortened ID names a different cluster");
        let error = "7\n".parse::<SessionId>().unwrap_err();
        assert_eq!(error.to_string(), r#""7\n" is not a valid SessionId: invalid digit found in string"#);
    }
}
