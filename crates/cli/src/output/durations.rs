//! Formats durations for output.

use std::time::Duration;

use atomix_http::json::milliseconds;

/// The duration units and their lengths in milliseconds, from largest to smallest.
const UNITS: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// Formats a duration in the syntax that flags accept, using the largest unit that divides it evenly, for
/// example `90s`.
pub(crate) fn exact(time: Duration) -> String {
    let time = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let unit = UNITS.into_iter().find(|(_, unit)| time >= *unit && time.is_multiple_of(*unit));
    let (name, unit) = unit.unwrap_or(("s", 1_000));
    format!("{}{name}", time / unit)
}

/// Formats a duration approximately, with at most two units, for example `1m30s`.
pub(crate) fn rough(time: Duration) -> String {
    let time = milliseconds(time);
    match UNITS[UNITS.iter().position(|(_, unit)| time >= *unit).unwrap_or(UNITS.len())..] {
        [(name, unit), (next, part), _, ..] if time % unit >= part => {
            format!("{}{name}{}{next}", time / unit, time % unit / part)
        }
        [(name, unit), ..] => format!("{}{name}", time / unit),
        [] => "0s".into(),
    }
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_an_exact_and_a_rough_form() {
        for (time, expected) in [
            (0, ["0s", "0s"]),
            (250, ["250ms", "250ms"]),
            (1_500, ["1500ms", "1s"]),
            (90_000, ["90s", "1m30s"]),
            (3_600_000, ["1h", "1h"]),
            (3_659_000, ["3659s", "1h"]),
            (90_000_000, ["25h", "1d1h"]),
        ] {
            let time = Duration::from_millis(time);
            assert_eq!([exact(time), rough(time)], expected);
        }
    }
}
