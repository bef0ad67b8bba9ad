//! Parses a schedule from a configuration file or a command line.

use std::str::FromStr;

use atomix_resource::ParseError;
use atomix_resource::parse::period;

use super::Schedule;

/// Parses an interval such as `every 10m`, or a cron expression with its time zone, such as
/// `30 2 * * * in Europe/Berlin`. These are also the forms in which a schedule is displayed.
///
/// An interval consists of whole numbers and the units `ms`, `s`, `m`, `h` and `d`. A cron expression
/// requires the `cron` feature. The schedule's other settings have their defaults.
///
/// ```
/// let schedule: atomix_collections::queue::Schedule = "every 1h30m".parse()?;
/// assert_eq!(schedule.to_string(), "every 5400s");
/// # Ok::<(), atomix_resource::ParseError>(())
/// ```
impl FromStr for Schedule {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let parsed = match text.trim().strip_prefix("every ") {
            Some(interval) => period(interval)
                .map(Schedule::every)
                .ok_or_else(|| "expected a positive interval, such as `every 90s` or `every 1h30m`".into()),
            None => cron(text.trim()),
        };
        parsed.map_err(|reason| ParseError::new(text, "schedule", reason))
    }
}

#[cfg(feature = "cron")]
fn cron(text: &str) -> Result<Schedule, String> {
    let (expression, zone) = text.rsplit_once(" in ").ok_or(
        "expected an interval such as `every 90s`, or a cron expression and a time zone such as \
         `30 2 * * * in UTC`",
    )?;
    Schedule::cron(expression, zone.trim()).map_err(|error| error.to_string())
}

#[cfg(not(feature = "cron"))]
fn cron(_: &str) -> Result<Schedule, String> {
    Err("expected an interval such as `every 90s`, because cron expressions require the `cron` feature"
        .into())
}
