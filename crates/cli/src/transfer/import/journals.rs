//! Imports journals, whose items and readers keep their positions.
//!
//! Two journals can't be merged, so the destination must be unused or hold the start of the same input. In
//! that case, its newest position tells where an earlier import stopped.

use std::time::Duration;

use atomix::Consistency::Linearizable;
use atomix::messaging::journal::op::{
    Adopt, GetRetention, History, Import, Inspect, Read, SetRetention, Source,
};
use atomix::messaging::journal::{Journal, Status};
use atomix::resource::Handle;
use atomix::{JournalError, Position, Start};

use super::pass::{Found, Pass};
use crate::exit::{Result, bail};
use crate::transfer::record::{JournalSetup, Record};

pub(super) async fn import(pass: &mut Pass<'_>) -> Result {
    let (line, setup, last) = summarize(pass)?;
    // Opening the journal with a retention would create it, which the comparison pass must not do.
    if !pass.exists && !pass.is_writing {
        pass.decide(line, Found::Nothing);
        return add(pass, None, setup.history.oldest).await;
    }
    let journal = pass.open::<Journal>(&pass.is_writing.then_some(setup.retention)).await?;
    let status = journal.query(&Inspect {}, Linearizable).await?.1;
    let (_, is_configured) = journal.query(&GetRetention {}, Linearizable).await?.1;
    if let Some(newest) = progress(pass, &journal, &status, &setup.history, last).await? {
        pass.decide(line, Found::Same);
        return add(pass, Some(&journal), newest).await;
    }
    // A journal has dropped no item if it can go back to the beginning of time.
    let is_unused = status.items == 0
        && status.readers.is_empty()
        && can_read(&journal, Start::Ago(Duration::MAX)).await?;
    if !is_unused {
        let finding = "is a journal with other items or readers; add --skip-existing to keep it. If nobody \
            needs it, you can delete it instead";
        pass.keep_existing(pass.resource.records, line, finding);
        pass.bar.inc(pass.resource.records);
        return Ok(());
    }
    let JournalSetup { retention, mut history, .. } = setup;
    let is_different = status.retention != retention;
    let oldest = history.oldest;
    if pass.decide(line, if is_different { Found::Other } else { Found::Nothing }) {
        if is_different || (setup.is_configured && !is_configured) {
            journal.command(&SetRetention { retention }).await?.1.map_err(error_of)?;
        }
        history.dropped_age_ms = history.dropped_age_ms.map(|age| age.saturating_add(passed_ms(pass, line)));
        journal.command(&Adopt { history }).await?.1.map_err(error_of)?;
    } else if is_different && !pass.args.overwrite {
        pass.keep_existing(pass.resource.records - 1, line, "has a different retention");
        pass.bar.inc(pass.resource.records - 1);
        return Ok(());
    }
    add(pass, Some(&journal), oldest).await
}

fn error_of(rejection: impl Into<JournalError>) -> atomix::Error {
    rejection.into().into()
}

/// Checks the order of the lines. Returns the `journal` line's number and content, and the last position.
fn summarize(pass: &Pass<'_>) -> Result<(u64, JournalSetup, Position)> {
    let mut records = pass.records();
    let Some((first, Record::Journal(setup))) = records.next().transpose()? else {
        bail!(Usage, "the input must have a `journal` line before the journal's `item` lines");
    };
    let mut last = setup.history.oldest;
    for record in records {
        match record? {
            (_, Record::Item(item)) if item.position > last => last = item.position,
            (line, _) => bail!(
                Usage,
                "the position in line {line} must be higher than {last}; keep a journal's lines in order"
            ),
        }
    }
    Ok((first, setup, last))
}

async fn can_read(journal: &Handle<Journal>, start: Start) -> Result<bool> {
    Ok(journal.query(&Read { source: Source::Start(start), limit: 1 }, Linearizable).await?.1.is_ok())
}

/// Returns the last position that an earlier import of this journal has added, if there was such an import.
async fn progress(
    pass: &Pass<'_>,
    journal: &Handle<Journal>,
    status: &Status,
    history: &History,
    last: Position,
) -> Result<Option<Position>> {
    if status.newest > last {
        return Ok(can_read(journal, Start::After(last)).await?.then_some(last));
    }
    let mut is_in_input = status.newest == history.oldest;
    for record in pass.records() {
        is_in_input |= matches!(record?, (_, Record::Item(item)) if item.position == status.newest);
    }
    Ok(is_in_input.then_some(status.newest))
}

/// Returns how much older the item in a line has become since the export.
fn passed_ms(pass: &Pass<'_>, line: u64) -> u64 {
    pass.input.facts.age_ms(line).filter(|_| !pass.args.keep_ttls).unwrap_or_default()
}

/// Counts the items, and adds those after `newest` if this pass writes.
async fn add(pass: &mut Pass<'_>, journal: Option<&Handle<Journal>>, mut newest: Position) -> Result {
    let mut max_age_ms = u128::MAX;
    for batch in pass.batches() {
        let mut items = Vec::new();
        for (line, record) in batch? {
            match record {
                Record::Item(item) if item.position <= newest => _ = pass.decide(line, Found::Same),
                Record::Item(mut item) => {
                    item.age_ms = item.age_ms.saturating_add(passed_ms(pass, line));
                    if u128::from(item.age_ms) < max_age_ms {
                        pass.decide(line, Found::Nothing);
                    } else {
                        // Send the item anyway, so that the journal knows which readers have missed it.
                        pass.count_expired();
                    }
                    items.push(item);
                }
                Record::Journal(setup) => max_age_ms = setup.retention.max_age().as_millis(),
                _ => {}
            }
        }
        if let Some((journal, last)) = journal.filter(|_| pass.is_writing).zip(items.last()) {
            let after = std::mem::replace(&mut newest, last.position);
            journal.command(&Import { after, items }).await?.1.map_err(error_of)?;
        }
    }
    Ok(())
}
