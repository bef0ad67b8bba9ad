//! The subcommands that run, list and forget schedules.

use std::time::SystemTime;

use atomix::collections::queue::{Missed, Schedule, ScheduleInfo};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Value, json};

use super::AnyTasks;
use super::forms::utc;
use crate::args::{At, MissedTicks, ResourceQuery, TaskSchedule};
use crate::client::session;
use crate::exit::{Result, ensure, failure, say};
use crate::output::durations::rough;
use crate::output::table::{Table, or_dash};
use crate::output::text::{excerpt, name};
use crate::output::{stderr, warnings};
use crate::resources::values::read;
use crate::signals::{INTERRUPTS, Signals};

/// Runs `atomix tasks schedule`.
pub(super) async fn run(args: &TaskSchedule) -> Result {
    let TaskSchedule { at: At { path, cluster }, name, .. } = args;
    args.options.check(false)?;
    let schedule = schedule(args)?;
    let task = read(Some(&args.value), None, args.json)?;
    warnings::tell(schedule.warnings("--every"));
    // Show the library's warning that a full queue is delaying a scheduled task, but hide its cron warnings,
    // which we just printed.
    let filter = "atomix_collections=warn,atomix_collections::cron=off";
    session::print_warnings(&format!("{},{filter}", session::CONNECTION_WARNINGS));
    session::with_client(cluster, true, async |atomix| {
        let mut signals = Signals::to(INTERRUPTS)?;
        let ticking = async {
            let tasks: AnyTasks = atomix.get(path).await?;
            let name_shown = excerpt(name);
            let times = schedule.to_string();
            let known = tasks.schedules().await?.into_iter().find(|known| known.name == *name);
            if let Some(known) = known.filter(|known| known.times != times) {
                let advice = "stop any processes that are still running the old schedule";
                stderr::tell(format_args!(
                    "the schedule `{name_shown}` was previously set to {}: {advice}",
                    known.times
                ));
            }
            let now = SystemTime::now();
            let next = schedule.next_after(now).map_or("never".into(), with_distance);
            stderr::tell(format_args!(
                "running the schedule `{name_shown}` of {path}, {times}; next tick: {next}"
            ));
            if let Some(runs) = next_runs(&schedule, now) {
                stderr::tell(format_args!("next runs: {runs}"));
            }
            match tasks.schedule(name, schedule, &task).await? {}
        };
        tokio::select! {
            failure = ticking => failure,
            _ = signals.next() => Ok(()),
        }
    })
    .await
}

/// Lists the next three runs with their weekdays, in the schedule's time zone, so that the user can check that
/// the schedule means what they intended. Returns `None` if it will never run again.
fn next_runs(schedule: &Schedule, now: SystemTime) -> Option<String> {
    let zone = schedule.time_zone().cloned().unwrap_or(TimeZone::UTC);
    let runs = std::iter::successors(schedule.next_after(now), |run| schedule.next_after(*run)).take(3);
    let local = |run: Timestamp| run.to_zoned_datetime(zone.clone()).strftime("%A %F %T%.f %Z").to_string();
    let runs = Vec::from_iter(runs.map_while(|run| Timestamp::try_from(run).ok()).map(local));
    (!runs.is_empty()).then(|| runs.join(", "))
}

fn schedule(args: &TaskSchedule) -> Result<Schedule> {
    let schedule = match (args.every, &args.cron, &args.time_zone) {
        (Some(interval), ..) => Schedule::every(interval),
        (None, Some(cron), Some(zone)) => {
            Schedule::cron(cron, zone).map_err(|error| failure!(Usage, "{error}"))?
        }
        _ => unreachable!("the argument parser should require either --every or --cron with --time-zone"),
    };
    let missed = match args.missed {
        MissedTicks::Latest => Missed::Latest,
        MissedTicks::All => Missed::All,
        MissedTicks::Skip => Missed::Skip,
    };
    let schedule = schedule.missed(missed).options(args.options.for_task());
    Ok(match args.tolerance {
        Some(tolerance) => schedule.tolerance(tolerance),
        None => schedule,
    })
}

/// Runs `atomix tasks schedules`.
pub(super) async fn list(ResourceQuery { at, json }: &ResourceQuery) -> Result {
    let schedules = at.find(async |tasks: AnyTasks| Ok(tasks.schedules().await?)).await?;
    warn_of_stored(&schedules);
    if *json {
        for schedule in &schedules {
            say!("{}", name(&as_json(schedule).to_string()));
        }
    } else {
        say!("{}", as_text(&schedules));
    }
    Ok(())
}

/// Runs `atomix tasks forget-schedule`.
pub(super) async fn forget(at: &At, name: &str) -> Result {
    let was_known = at.find(async |tasks: AnyTasks| Ok(tasks.forget_schedule(name).await?)).await?;
    ensure(was_known, format!("{} has no schedule `{}`", at.path, excerpt(name)))
}

/// Warns about stored schedules that this version of Atomix considers invalid. Without a warning, the listing
/// would show no next run and no explanation.
pub(super) fn warn_of_stored(schedules: &[ScheduleInfo]) {
    for ScheduleInfo { name, times, .. } in schedules {
        if let Err(error) = Schedule::from_stored(times) {
            warnings::tell(vec![format!(
                "the schedule `{}`: this version of Atomix can't run the schedule or compute its next tick, so \
                 the schedule only runs while a client that supports it is running: {error}",
                excerpt(name)
            )]);
        }
    }
}

pub(super) fn as_text(schedules: &[ScheduleInfo]) -> String {
    let mut table = Table::new(["schedule", "times", "last tick", "next tick"]);
    for ScheduleInfo { name, times, last_tick, .. } in schedules {
        let [last, next] = [*last_tick, next_tick(times)].map(|tick| or_dash(tick.map(with_distance)));
        table.row([name, times, &last, &next]);
    }
    table.to_string().trim_end().into()
}

pub(super) fn as_json(ScheduleInfo { name, times, last_tick, .. }: &ScheduleInfo) -> Value {
    json!({ "name": name, "times": times, "last_tick": last_tick.map(utc), "next_tick": next_tick(times).map(utc) })
}

fn next_tick(times: &str) -> Option<SystemTime> {
    Schedule::from_stored(times).ok()?.next_after(SystemTime::now())
}

/// Formats a time, followed by how far in the future or past it is.
fn with_distance(time: SystemTime) -> String {
    match time.duration_since(SystemTime::now()) {
        Ok(left) => format!("{} (in {})", utc(time), rough(left)),
        Err(past) => format!("{} ({} ago)", utc(time), rough(past.duration())),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_next_runs_have_local_weekdays() {
        let seconds = "2026-03-20T12:00:00Z".parse::<Timestamp>().unwrap().as_second();
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.cast_unsigned());
        let cron = |expression| next_runs(&Schedule::cron(expression, "Europe/Berlin").unwrap(), now);
        assert_eq!(
            cron("0 30 0 ? * 6").unwrap(),
            "Saturday 2026-03-21 00:30:00 CET, Saturday 2026-03-28 00:30:00 CET, Saturday 2026-04-04 00:30:00 CEST"
        );
        assert_eq!(cron("0 0 0 1 1 * 2027").unwrap(), "Friday 2027-01-01 00:00:00 CET");
        assert_eq!(cron("0 0 0 1 1 * 2020"), None);
        let often = next_runs(&Schedule::every(Duration::from_millis(500)), now).unwrap();
        assert!(
            often.starts_with("Friday 2026-03-20 12:00:00.5 UTC, Friday 2026-03-20 12:00:01 UTC"),
            "{often}"
        );
    }
}
