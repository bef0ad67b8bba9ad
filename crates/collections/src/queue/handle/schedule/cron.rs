//! Parses cron expressions, and evaluates them in a time zone.

use atomix_resource::text::brief;
use atomix_resource::{Effect, HasEffect};
use croner::parser::{CronParser, FixedTimeRule};
use jiff::Timestamp;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use thiserror::Error;

use crate::queue::op::Span;

const HOUR_MS: i64 = 3_600_000;

/// An error returned when a cron schedule has an invalid expression or time zone.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ScheduleError {
    /// The cron expression is malformed, or no date matches it.
    #[error(
        "{:?} is not a valid cron expression: {}; specify the minute, hour, day, month and weekday, as in \
         \"30 2 * * MON-FRI\"",
        brief(expression),
        brief(reason)
    )]
    Expression {
        /// The expression that was rejected.
        expression: String,
        /// A description of what is wrong with the expression.
        reason: String,
    },
    /// The time zone database has no zone with this name.
    #[error("unknown time zone {:?}; use a name such as \"Europe/Berlin\" or \"UTC\"", brief(.0))]
    TimeZone(String),
    /// The cron expression has a step that can never apply, such as `*/90` for minutes. The string explains
    /// what the step would match.
    #[error("{0}")]
    Step(String),
}

impl HasEffect for ScheduleError {
    fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

/// A cron expression in a time zone.
#[derive(Debug)]
pub(super) struct Cron {
    pattern: croner::Cron,
    pub(super) expression: String,
    pub(super) zone: TimeZone,
    /// Whether the expression matches every hour of the day, because its hour field is `*` or it is
    /// `@hourly`.
    is_hourly: bool,
    /// The expression and the time zone, with normalized whitespace and the zone's IANA name.
    pub(super) text: String,
}

impl Cron {
    pub(super) fn parse(expression: &str, zone: &str) -> Result<Self, ScheduleError> {
        let expression = expression.split_whitespace().collect::<Vec<_>>().join(" ");
        let invalid = |reason: String| ScheduleError::Expression { expression: expression.clone(), reason };
        let fields: Vec<&str> = expression.split(' ').collect();
        let day = if fields.len() > 5 { 3 } else { 2 };
        let needs_both =
            [day, day + 2].iter().any(|at| fields.get(*at).is_some_and(|field| field.starts_with("*/")));
        // Configure the parser to behave like crontab: "0 2,14 * * *" has fixed times, "0/15" is a step, and
        // "0 9 */2 * MON" must match both the day and the weekday.
        let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard).sloppy_ranges(true);
        let parser = parser.dom_and_dow(needs_both).build();
        let pattern = parser.parse(&expression).map_err(|error| invalid(error.to_string()))?;
        let found = TimeZone::get(zone.trim()).or_else(|_| TimeZoneDatabase::bundled().get(zone.trim()));
        let found = found.ok().filter(|zone| !zone.is_unknown());
        let found = found.ok_or_else(|| ScheduleError::TimeZone(zone.into()))?;
        // Queues store this text and other versions parse it, so never reword it.
        let text = format!("{expression} in {}", found.iana_name().unwrap_or(zone));
        let is_hourly =
            fields.get(day - 1).map_or(expression.eq_ignore_ascii_case("@hourly"), |hour| *hour == "*");
        let cron = Cron { pattern, expression: expression.clone(), zone: found, is_hourly, text };
        match cron.next_after(0) {
            Some(_) => Ok(cron),
            None => Err(invalid("no day matches it".into())),
        }
    }

    /// Converts a span that ends at a tick (a scheduled time) to local time. The result is in milliseconds
    /// since the start of 1970 in this time zone.
    ///
    /// Returns `None` if the tick falls on the second occurrence of a local time, after the clocks were set
    /// back.
    pub(super) fn local(&self, span: Span) -> Option<Span> {
        let instant = |time: u64| Timestamp::from_millisecond(i64::try_from(time).ok()?).ok();
        let offset = |time| Some(i64::from(self.zone.to_offset(instant(time)?).seconds()) * 1_000);
        // For an hourly schedule, ignore the whole hours of the offset. Hosts whose offsets differ by whole
        // hours tick at the same instants, so no tick should be skipped as a duplicate.
        let shift = |time| {
            offset(time).map(|offset| if self.is_hourly { offset.rem_euclid(HOUR_MS) } else { offset })
        };
        let local = |time: u64| time.checked_add_signed(shift(time)?);
        let tick = instant(span.to)?;
        let first_shown = self.zone.to_ambiguous_timestamp(self.zone.to_datetime(tick)).earlier().ok()?;
        let to = local(span.to).filter(|_| first_shown == tick)?;
        Some(Span { from: local(span.from)?.min(to.saturating_sub(1)), to })
    }

    pub(super) fn next_after(&self, time: u64) -> Option<u64> {
        let start = Timestamp::from_second(i64::try_from(time / 1_000).ok()?)
            .ok()?
            .to_zoned_datetime(self.zone.clone());
        let next = self.pattern.find_next_occurrence(&start, false).ok()?;
        u64::try_from(next.timestamp().as_millisecond()).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the next ticks after a time, as local times with their offsets.
    fn ticks(expression: &str, zone: &str, after: &str, count: usize) -> Vec<String> {
        let cron = Cron::parse(expression, zone).unwrap();
        let after = after.parse::<Timestamp>().unwrap().as_millisecond() as u64;
        let ticks = std::iter::successors(cron.next_after(after), |tick| cron.next_after(*tick));
        let local =
            |tick| Timestamp::from_millisecond(tick as i64).unwrap().to_zoned_datetime(cron.zone.clone());
        ticks.take(count).map(|tick| local(tick).strftime("%d. %H:%M%:z").to_string()).collect()
    }

    #[test]
    fn a_time_that_the_clocks_skip_ticks_once_when_the_gap_ends() {
        let berlin = |expression, count| ticks(expression, "Europe/Berlin", "2026-03-29T00:10:00Z", count);
        assert_eq!(berlin("30 2 * * *", 2), ["29. 03:00+02:00", "30. 02:30+02:00"]);
        assert_eq!(berlin("30 2,14 * * *", 2), ["29. 03:00+02:00", "29. 14:30+02:00"]);
        assert_eq!(berlin("0 2,3 * * *", 2), ["29. 03:00+02:00", "30. 02:00+02:00"]);
        assert_eq!(berlin("*/30 * * * *", 3), ["29. 01:30+01:00", "29. 03:00+02:00", "29. 03:30+02:00"]);
        let santiago = ticks("@daily", "America/Santiago", "2026-09-05T12:00:00Z", 2);
        assert_eq!(santiago, ["06. 01:00-03:00", "07. 00:00-03:00"]);
    }

    #[test]
    fn a_time_that_the_clocks_repeat_ticks_once_and_an_hourly_schedule_twice() {
        let berlin = |expression, after, count| ticks(expression, "Europe/Berlin", after, count);
        assert_eq!(berlin("30 2 * * *", "2026-10-24T23:00:00Z", 2), ["25. 02:30+02:00", "26. 02:30+01:00"]);
        // A client that starts in the repeated hour must not see a further tick.
        assert_eq!(berlin("30 2 * * *", "2026-10-25T01:10:00Z", 1), ["26. 02:30+01:00"]);
        let hourly = berlin("30 * * * *", "2026-10-24T23:00:00Z", 4);
        assert_eq!(hourly, ["25. 01:30+02:00", "25. 02:30+02:00", "25. 02:30+01:00", "25. 03:30+01:00"]);
        let half_an_hour = ticks("45 1 * * *", "Australia/Lord_Howe", "2026-04-04T12:00:00Z", 2);
        assert_eq!(half_an_hour, ["05. 01:45+11:00", "06. 01:45+10:30"]);
    }

    #[test]
    fn hosts_with_different_offsets_agree_on_the_local_time_of_a_tick() {
        let local = |expression, zone, after: &str| {
            let cron = Cron::parse(expression, zone).unwrap();
            let from = after.parse::<Timestamp>().unwrap().as_millisecond() as u64;
            cron.local(Span { from, to: cron.next_after(from).unwrap() }).map(|span| span.to)
        };
        let in_both = |expression| {
            ["Europe/Berlin", "Europe/London"]
                .map(|zone| local(expression, zone, "2026-06-01T12:00:00Z").unwrap())
        };
        for [first, second] in ["30 2 * * *", "30 * * * *"].map(in_both) {
            assert_eq!(first, second);
        }
        assert_eq!(local("30 * * * *", "Europe/Berlin", "2026-10-25T01:10:00Z"), None);
    }

    /// These forms have changed between patch releases of croner. If an update changes them again, existing
    /// schedules will run on different days, and users need to be told.
    #[test]
    fn weekday_steps_and_last_weekdays_keep_their_meaning() {
        // June 1, 2026 is a Monday, so the first seven dates equal their weekday numbers.
        for (weekday, expected) in [
            ("5/2", &[5, 12][..]),
            ("FRI/2", &[5, 12]),
            ("1/1", &[1, 2, 3, 4, 5, 6, 8]),
            ("1/2", &[1, 3, 5, 8]),
            ("0/2", &[2, 4, 6, 7]),
            ("*/2", &[2, 4, 6, 7]),
            ("7/2", &[7, 14]),
            ("5-7/2", &[5, 7, 12]),
            ("5/2#L", &[26, 31]),
            ("5-6L", &[26, 27]),
        ] {
            let ticks = ticks(&format!("0 9 * * {weekday}"), "UTC", "2026-06-01T00:00:00Z", expected.len());
            let days = Vec::from_iter(ticks.iter().map(|tick| tick[..2].parse::<u8>().unwrap()));
            assert_eq!(days, expected, "{weekday}");
        }
        for weekday in ["5#2L", "5LL"] {
            assert!(Cron::parse(&format!("0 9 * * {weekday}"), "UTC").is_err(), "{weekday}");
        }
    }

    #[test]
    fn expressions_are_read_as_people_write_them_and_errors_name_the_remedy() {
        assert_eq!(
            Cron::parse(" 0\t3 * *  sun\r\n", " europe/berlin\n").unwrap().text,
            "0 3 * * sun in Europe/Berlin"
        );
        assert_eq!(ticks("0 0 * * 7", "UTC", "2026-01-01T00:00:00.5Z", 1), ["04. 00:00+00:00"]);
        assert_eq!(ticks("0/20 0 * * *", "UTC", "2026-01-01T00:00:00Z", 1), ["01. 00:20+00:00"]);
        assert_eq!(
            ticks("0 9 */2 * MON", "UTC", "2026-01-01T00:00:00Z", 2),
            ["05. 09:00+00:00", "19. 09:00+00:00"]
        );
        assert_eq!(
            ticks("0 9 2 * MON", "UTC", "2026-01-01T00:00:00Z", 2),
            ["02. 09:00+00:00", "05. 09:00+00:00"]
        );
        for expression in ["", "* * *", "61 * * * *", "0 0 30 2 *", "*/0 * * * *", "@reboot", "é é é é é"]
        {
            let error = Cron::parse(expression, "UTC").unwrap_err().to_string();
            assert!(error.contains("specify the minute, hour"), "{error}");
        }
        for zone in ["", "Berlin", "Etc/Unknown", "../etc/passwd"] {
            assert_eq!(Cron::parse("@daily", zone).unwrap_err(), ScheduleError::TimeZone(zone.into()));
        }
    }
}
