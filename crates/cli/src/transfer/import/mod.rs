//! `atomix import`, which validates the whole input and compares it with the cluster before it writes
//! anything.

#[cfg(test)]
mod deadlines;
mod faults;
mod input;
mod journals;
mod numbers;
mod pass;
mod queues;
mod results;
mod singles;
mod sizes;
mod tables;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, IsTerminal};
use std::path::Path;

use atomix::host::files::{self, Need};
use atomix::{Atomix, AtomixBuilder};
use serde_json::json;

use self::input::Input;
use self::pass::{Pass, Tally};
use super::progress;
use crate::args::Import;
use crate::client::session;
use crate::exit::{Exit, Failure, Result, bail, failure, note, print_report};
use crate::output::table::Table;

pub(crate) async fn run(args: &Import) -> Result {
    let input = read(&args.file, args.to.as_deref())?;
    let settings = |builder: AtomixBuilder| builder.command_bytes(sizes::COMMAND_BYTES);
    session::with_settings(&args.cluster, settings, async |atomix| import(atomix, args, &input).await).await
}

/// Compares the input with the cluster, and then writes it unless there are conflicts or this is a dry run.
async fn import(atomix: &Atomix, args: &Import, input: &Input) -> Result {
    let session = atomix.session().await?;
    let goal = if args.allow_lower_tokens {
        None
    } else {
        Some(numbers::goal(atomix, &session, input, args.allow_large_ids).await?)
    };
    numbers::check_positions(&session, input, goal)?;
    warn_of_times(input);
    let compared = Pass::run(atomix, input, args, false).await;
    let compared = compared.map_err(|failure| with_effect(&failure, failure.exit, "nothing was imported"))?;
    sizes::check(&session, input).await?;
    let conflicts: u64 = compared.iter().map(|tally| tally.conflicts).sum();
    if args.dry_run || conflicts > 0 {
        report(input, &compared, args.json);
    }
    if conflicts > 0 {
        let examples = compared.iter().filter_map(|tally| tally.first_conflict.as_ref());
        examples.take(10).for_each(|conflict| note(conflict));
        bail!(
            "nothing was imported, because {conflicts} of the lines conflict with data that is \
                already in the cluster"
        );
    }
    if !args.dry_run {
        if let Some(goal) = goal {
            // Raise the numbers before importing anything. An application could otherwise see the data while
            // new IDs might still collide with the ones in it.
            let raised = numbers::raise(atomix, &session, input, goal).await;
            raised.map_err(|failure| with_effect(&failure, failure.exit, "nothing was imported"))?;
        }
        let effect = "some of the data may have been imported: run the same command again to import the \
                rest";
        let written = Pass::run(atomix, input, args, true).await;
        let written = written.map_err(|failure| with_effect(&failure, Exit::OutcomeUnknown, effect))?;
        report(input, &written, args.json);
        if let Some(conflict) = written.iter().find_map(|tally| tally.first_conflict.as_ref()) {
            bail!(
                OutcomeUnknown,
                "another client wrote conflicting data during the import, and that data was kept: \
                     {conflict}"
            );
        }
    }
    Ok(())
}

fn with_effect(failure: &Failure, exit: Exit, effect: &str) -> Failure {
    // The phrase "nothing was changed" only describes the request that failed, so replace it with the effect
    // of the whole import. The public `Failure` type holds only text, so we have to search its message.
    Failure::new(exit, format!("{}; {effect}", failure.message.replace("; nothing was changed", "")))
}

fn read(file: &Path, to: Option<&str>) -> Result<Input> {
    if file.as_os_str() == "-" {
        if io::stdin().is_terminal() {
            bail!(
                Usage,
                "standard input is a terminal: pipe an export into the command, or pass a file \
                name"
            );
        }
        return Input::read(progress::step("checking", None).wrap_read(io::stdin()), "standard input", to);
    }
    let name = file.display().to_string();
    let unreadable =
        |error| failure!(Usage, "can't read {name}: {}", files::explained(&error, file, Need::Read));
    let opened = File::open(file).map_err(unreadable)?;
    let length = opened.metadata().ok().filter(std::fs::Metadata::is_file).map(|found| found.len());
    Input::read(progress::step("checking", length).wrap_read(opened), &name, to)
}

fn warn_of_times(input: &Input) {
    if let undated @ 1.. = input.facts.undated {
        note(&format!(
            "warning: the export's timestamp is missing or in the future, so {undated} of its delays and \
             TTLs are counted from now instead of from the time of the export"
        ));
    }
}

fn report(input: &Input, tallies: &[Tally], is_json: bool) {
    let mut table = Table::new(["path", "kind", "new", "same", "overwritten", "skipped", "conflicts"]);
    let mut rows = Vec::new();
    for ((path, resource), tally) in input.resources.iter().zip(tallies) {
        let Tally { new, same, overwritten, skipped, expired, conflicts, .. } = tally;
        let kind = resource.kind.name();
        if is_json {
            rows.push(json!({
                "path": path, "kind": kind, "new": new, "same": same, "overwritten": overwritten,
                "skipped": skipped, "expired": expired, "conflicts": conflicts,
            }));
        } else {
            table.mixed_row(&[path, &kind, new, same, overwritten, skipped, conflicts]);
        }
    }
    if tallies.len() > 1 {
        let sum = |column: fn(&Tally) -> u64| tallies.iter().map(column).sum::<u64>();
        let (new, same, overwritten) = (sum(|it| it.new), sum(|it| it.same), sum(|it| it.overwritten));
        table.mixed_row(&[
            &"total",
            &"",
            &new,
            &same,
            &overwritten,
            &sum(|it| it.skipped),
            &sum(|it| it.conflicts),
        ]);
    }
    print_report(is_json, rows.into(), table.to_string());
    if let expired @ 1.. = tallies.iter().map(|tally| tally.expired).sum::<u64>() {
        note(&format!(
            "{expired} of the entries expired after the export was made, so the import skips them. If a \
             clock is wrong or you want them back, add --keep-ttls to give every entry the TTL that it \
             had in the export"
        ));
    }
}
