//! The text form of a rate, for configuration files and command lines.

use std::fmt;
use std::str::FromStr;

use atomix_resource::ParseError;
use atomix_resource::parse::{period, period_text};

use super::{Rate, RateLimitError};

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.limit(), period_text(self.period()))?;
        if self.burst() == self.limit() { Ok(()) } else { write!(f, " burst {}", self.burst()) }
    }
}

/// Parses a limit, a period and an optional burst, as in `10/s`, `100/5m` or `10/s burst 1`.
///
/// The period consists of whole numbers and the units `ms`, `s`, `m`, `h` and `d`. Parsing fails for a rate
/// that [`Rate::check`] rejects.
///
/// ```
/// use atomix_coordination::Rate;
///
/// assert_eq!("100/m".parse(), Ok(Rate::per_minute(100)));
/// assert_eq!("10/s burst 1".parse(), Ok(Rate::per_second(10).with_burst(1)));
/// assert_eq!(Rate::per_hour(5).to_string(), "5/1h");
/// ```
impl FromStr for Rate {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let invalid = |reason| ParseError::new(text, "rate", reason);
        let rate = unchecked(text).ok_or_else(|| {
            invalid("expected a number and a period, such as `10/s`, `100/5m` or `10/s burst 1`")
        })?;
        match rate.check(1) {
            Err(RateLimitError::InvalidRate(reason)) => Err(invalid(reason)),
            _ => Ok(rate),
        }
    }
}

fn unchecked(text: &str) -> Option<Rate> {
    let (limit, rest) = text.split_once('/')?;
    let (length, burst) = rest.split_once(" burst ").unwrap_or((rest, limit));
    Some(Rate::new(limit.trim().parse().ok()?, period(length)?).with_burst(burst.trim().parse().ok()?))
}
