//! Finds cron steps that don't do what they appear to do.
//!
//! A step such as `*/45` looks like an interval, but it only selects values within its field: minutes 0 and
//! 45 of every hour. Some people want that, so we only warn. A step such as `*/90` has no effect at all, so
//! we reject it.

use atomix_resource::text::brief;

/// One field of a cron expression.
#[derive(PartialEq)]
struct Field {
    name: &'static str,
    /// The unit that a step in this field counts, such as "minutes".
    units: &'static str,
    /// The period after which the field starts over.
    cycle: &'static str,
    first: usize,
    last: usize,
    /// The names that can be used instead of numbers, in order. The first name stands for the number `first`.
    aliases: &'static [&'static str],
}

const SECOND: Field =
    Field { name: "second", units: "seconds", cycle: "minute", first: 0, last: 59, aliases: &[] };
const MINUTE: Field = Field { name: "minute", units: "minutes", cycle: "hour", ..SECOND };
const HOUR: Field = Field { name: "hour", units: "hours", cycle: "day", last: 23, ..SECOND };
const DAY: Field = Field { name: "day", units: "days", cycle: "month", first: 1, last: 31, aliases: &[] };
const MONTH: Field = Field {
    name: "month",
    units: "months",
    cycle: "year",
    first: 1,
    last: 12,
    aliases: &["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"],
};
const WEEKDAY: Field = Field {
    name: "weekday",
    units: "days",
    cycle: "week",
    first: 0,
    last: 6,
    aliases: &["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"],
};

/// Cron accepts 7 as well as 0 for Sunday, so that a range of weekdays can end on Sunday.
const LATE_SUNDAY: usize = 7;

/// Returns a warning for each misleading step in a valid expression. `interval_option` names the option with
/// which the user can ask for a fixed interval instead.
pub(super) fn warnings(expression: &str, interval_option: &str) -> Vec<String> {
    steps(expression).filter_map(|step| step.warning(interval_option)).collect()
}

/// Explains the first step in a well-formed expression that can never apply, if there is one.
pub(super) fn unusable(expression: &str) -> Option<String> {
    let step = steps(expression).find(|step| step.never_applies() && !step.stops_before_sunday())?;
    let (text, name, start) = (brief(step.text), step.field.name, step.start);
    Some(format!(
        "the cron step `{text}` can never apply: the count starts over every {}, so it would match only \
         {name} {start}. Write `{start}` if you want that, or use a fixed interval (`Schedule::every` or \
         `--every`) instead of a cron expression",
        step.field.cycle
    ))
}

fn steps(expression: &str) -> impl Iterator<Item = Step<'_>> {
    let texts = Vec::from_iter(expression.split_whitespace());
    // The optional year is left out because it never starts over.
    let fields: &'static [Field] = &[SECOND, MINUTE, HOUR, DAY, MONTH, WEEKDAY];
    let fields = if texts.len() > 5 { fields } else { &fields[1..] };
    let entries =
        fields.iter().zip(texts).flat_map(|(field, text)| text.split(',').map(move |it| (field, it)));
    entries.filter_map(|(field, entry)| Step::parse(field, entry))
}

/// A list entry that has a step, such as `*/15`, `5/2` or `9-17/2`.
struct Step<'a> {
    field: &'a Field,
    text: &'a str,
    start: usize,
    /// The end of the range, or `None` if the entry runs to the end of its field.
    end: Option<usize>,
    size: usize,
}

impl<'a> Step<'a> {
    fn parse(field: &'a Field, text: &'a str) -> Option<Self> {
        let value = |text: &str| {
            let alias = field.aliases.iter().position(|alias| alias.eq_ignore_ascii_case(text));
            alias.map(|position| field.first + position).or_else(|| text.parse().ok())
        };
        let (range, step) = text.trim_start_matches('+').split_once('/')?;
        // A suffix can follow the size, as in the weekday entry `5/2#L`.
        let size = step.split(|c: char| !c.is_ascii_digit()).next()?;
        let (start, end) = match range.split_once('-') {
            None if ["*", "?", ""].contains(&range) => (field.first, None),
            None => (value(range)?, None),
            Some((start, end)) => {
                let (start, end) = (value(start)?, value(end)?);
                // The only valid range that seems to run backward is one like `FRI-SUN`.
                (start, Some(if end < start { LATE_SUNDAY } else { end }))
            }
        };
        Some(Step { field, text, start, end, size: size.parse().ok().filter(|size| *size > 0)? })
    }

    /// Returns whether the step is too large to reach a second value. A step of exactly one cycle, such as
    /// `*/60` for minutes, doesn't count, because it reaches the first value of the next cycle.
    fn never_applies(&self) -> bool {
        let Step { field, start, end, size, .. } = *self;
        size > end.unwrap_or(field.last).saturating_sub(start) && size != field.last - field.first + 1
    }

    /// Returns whether this is a weekday step such as `5/2`, which would reach Sunday if it didn't stop at
    /// Saturday. Such a step is valid, even if it matches only one day.
    fn stops_before_sunday(&self) -> bool {
        let Step { field, start, end, size, .. } = *self;
        *field == WEEKDAY
            && end.is_none()
            && (1..LATE_SUNDAY).contains(&start)
            && (LATE_SUNDAY - start).is_multiple_of(size)
    }

    fn warning(&self, interval_option: &str) -> Option<String> {
        let Step { field, start, size, .. } = *self;
        let Field { name, units, cycle, .. } = field;
        let period = field.last - field.first + 1;
        let is_misleading = match self.end {
            // A range such as `9-17/2` leaves a gap on purpose.
            Some(end) if start > field.first || end < field.last => false,
            // `10/10` leaves out minute 0, because every hour starts at minute 10 again.
            None if start >= field.first + size && size != period => true,
            // Months differ in length, so no step divides all of them.
            _ if *field == DAY => size > 1,
            _ => !period.is_multiple_of(size),
        };
        if !is_misleading {
            return None;
        }
        let end = self.end.unwrap_or(field.last).max(start);
        let values = Vec::from_iter((start..=end).step_by(size).map(|value| value.to_string()));
        let matches = match &values[..] {
            [only] => format!("only {name} {only}"),
            [first, second, _, _, _, .., last] => format!("{name}s {first}, {second}, ..., {last}"),
            values => format!("{name}s {}", values.join(", ")),
        };
        Some(format!(
            "the cron step `{}` doesn't mean every {size} {units}. The count starts over every {cycle}, so \
             the step matches {matches}. For a fixed interval, use {interval_option}",
            brief(self.text)
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::super::cron::Cron;
    use super::*;

    fn warnings_of(expression: &str) -> Vec<String> {
        Cron::parse(expression, "UTC").expect(expression);
        assert_eq!(unusable(expression), None);
        warnings(expression, "--every")
    }

    #[test]
    fn a_step_that_can_never_apply_is_rejected() {
        for (expression, words) in [
            ("*/90 * * * *", "every hour, so it would match only minute 0."),
            ("0/120 * * * *", "only minute 0"),
            ("*/61,5 * * * *", "only minute 0"),
            ("30/30 * * * *", "only minute 30"),
            ("*/90 * * * * *", "only second 0"),
            ("0 0 */36 * * * *", "only hour 0"),
            ("0 9-17/12 * * *", "only hour 9"),
            ("0 0 */45 * *", "only day 1"),
            ("0 0 1 jul/18 *", "only month 7"),
            ("0 0 * * */14", "only weekday 0"),
            ("0 0 * * 7/2", "only weekday 7"),
        ] {
            Cron::parse(expression, "UTC").expect(expression);
            let reason = unusable(expression).expect(expression);
            assert!(reason.contains(words), "{expression}: {reason}");
        }
    }

    #[test]
    fn a_misleading_step_gets_one_warning_that_says_what_it_matches() {
        for (expression, words) in [
            ("*/45 * * * *", "45 minutes. The count starts over every hour, so the step matches minutes 0"),
            ("/45 * * * *", "minutes 0, 45."),
            ("0-59/45 * * * *", "minutes 0, 45."),
            ("5,10/7 * * * *", "minutes 10, 17, ..., 59."),
            ("10/10 * * * *", "minutes 10, 20, 30, 40, 50."),
            ("0 0 1/1 * * ?", "hours 1, 2, ..., 23."),
            ("0 */5 * * *", "hours 0, 5, 10, 15, 20."),
            ("0 0 */14 * *", "days 1, 15, 29."),
            ("0 0 */31 * *", "only day 1"),
            ("0 0 * * 5/2", "only weekday 5"),
            ("0 0 1 * +mon/1", "weekdays 1, 2, ..., 6."),
            ("0 0 0 ? * FRI/2#L", "only weekday 5"),
        ] {
            let warnings = warnings_of(expression);
            assert!(matches!(&warnings[..], [only] if only.contains(words)), "{expression}: {warnings:?}");
        }
    }

    #[test]
    fn a_step_that_does_what_it_says_gets_no_warning() {
        for expression in [
            "@daily",
            "30 2 * * MON-FRI",
            "*/15 */6 */1 */3 */1",
            "*/60 */24 * */12 */7",
            "5/20 9-17/3 1-15/7 * *",
            "0-30/60 * * * *",
            "29/30 6/12 * 3/3 *",
            "0 0 * * 7/7",
            "0 0 12 1/1 * ? */5",
            "0 0 * * 5-7/2",
            "0 0 * * FRI-SUN/2",
            "0 0 * * 1-5/2L",
        ] {
            assert_eq!(warnings_of(expression), [""; 0], "{expression}");
        }
    }
}
