//! Imports queues. A queue counts the records that it got of an import, so a repeated import adds only the rest.

use atomix::queue::Queue;
use atomix::queue::op::{
    Agree, Find, Import, ImportId, Imported, Pause, QueueRecord, QueueStatus, Reconfigure, SCHEDULES,
    Selector, Status,
};
use atomix::resource::Handle;
use atomix::{Consistency, QueueSettings};
use sha2::{Digest, Sha256};

use super::pass::{Found, Pass};
use crate::exit::{Result, bail, failure, note};
use crate::transfer::record::{QueueSetup, Record};

/// What the input has of a queue.
struct Summary {
    setup: Option<(u64, QueueSetup)>,
    /// The hash of the origin, the tasks and the schedules.
    id: ImportId,
    records: u64,
    /// Line of the first task.
    first_task: Option<u64>,
}

pub(super) async fn import(pass: &mut Pass<'_>) -> Result {
    let Summary { setup, id, records, first_task } = summarize(pass)?;
    let queue = pass.open::<Queue>(&None).await?;
    let status = queue.query(&Status {}, Consistency::Linearizable).await?.1;
    let imported = queue.query(&Imported { import: id }, Consistency::Linearizable).await?.1.min(records);
    // The settings come first, because workers may be waiting for the tasks.
    if let Some((line, setup)) = setup {
        set_up(pass, &queue, &status, line, setup).await?;
    }
    let has_others = imported == 0 && status.overview.tasks.iter().any(|tasks| *tasks > 0);
    if let Some(line) = first_task.filter(|_| has_others && !pass.args.append) {
        pass.keep_existing(records, line, "has tasks already; add --append or --skip-existing");
        pass.bar.inc(records);
        return Ok(());
    }
    if imported > 0 && !pass.is_writing {
        let path = pass.path;
        pass.bar.suspend(|| {
            note(&format!(
                "{path} got {imported} of these lines earlier; to import them again, delete the queue first"
            ));
        });
    }
    let taken = if has_others { taken_keys(pass, &queue).await? } else { 0 };
    pass.tally.same += imported;
    pass.tally.skipped += taken;
    pass.tally.new += records - imported - taken;
    if pass.is_writing {
        return add(pass, &queue, id, imported).await;
    }
    pass.bar.inc(records);
    Ok(())
}

/// Counts the tasks that the queue will leave out, because it has one with their key.
async fn taken_keys(pass: &Pass<'_>, queue: &Handle<Queue>) -> Result<u64> {
    let find = |(_, record)| match record {
        Record::Queued(QueueRecord::Task(record)) if !record.is_dead && !record.extras.is_rerun => {
            Some(queue.query(&Find { task: Selector::Key(record.task.key?) }, Consistency::Linearizable))
        }
        _ => None,
    };
    let mut taken = 0;
    for batch in pass.batches() {
        for found in Vec::from_iter(batch?.into_iter().filter_map(find)) {
            taken += u64::from(found.await?.1.is_some());
        }
    }
    Ok(taken)
}

fn summarize(pass: &Pass<'_>) -> Result<Summary> {
    let mut summary = Summary { setup: None, id: ImportId([0; 16]), records: 0, first_task: None };
    let mut hash = Sha256::new_with_prefix(pass.resource.origin);
    let mut schedules = 0;
    for record in pass.records() {
        match record? {
            (line, Record::Settings(setup)) => summary.setup = Some((line, setup)),
            (line, Record::Queued(record)) => {
                hash.update(postcard::to_allocvec(&record).map_err(|error| failure!("{error}"))?);
                summary.records += 1;
                match record {
                    QueueRecord::Task(_) => _ = summary.first_task.get_or_insert(line),
                    QueueRecord::Schedule(..) => schedules += 1,
                }
            }
            _ => {}
        }
    }
    if schedules > SCHEDULES {
        bail!(Usage, "the input has {schedules} schedules, and the maximum is {SCHEDULES}");
    }
    let hash = hash.finalize();
    Ok(Summary { id: ImportId(std::array::from_fn(|place| hash[place])), ..summary })
}

async fn set_up(
    pass: &mut Pass<'_>,
    queue: &Handle<Queue>,
    status: &QueueStatus,
    line: u64,
    setup: QueueSetup,
) -> Result {
    let QueueSetup { settings, is_configured, is_paused } = setup;
    let has_none = status.settings == QueueSettings::default().into() && !status.overview.is_configured;
    let is_untouched = has_none && status.overview.tasks == [0; 3];
    // An import never ends a pause.
    let needs_pause = is_paused && !status.is_paused;
    let needs_settings = status.settings != settings || (is_configured && !status.overview.is_configured);
    let found = if !needs_pause && !needs_settings {
        Found::Same
    } else if is_untouched {
        Found::Nothing
    } else {
        Found::Other
    };
    if !pass.decide(line, found) {
        return Ok(());
    }
    if needs_pause {
        queue.command(&Pause { is_paused }).await?;
    }
    if is_configured || queue.command(&Agree { settings }).await?.1 != settings {
        queue.command(&Reconfigure { settings }).await?;
    }
    Ok(())
}

async fn add(pass: &Pass<'_>, queue: &Handle<Queue>, import: ImportId, imported: u64) -> Result {
    let mut first = 0;
    for batch in pass.batches() {
        let queued = |(_, record)| if let Record::Queued(record) = record { Some(record) } else { None };
        let records = Vec::from_iter(batch?.into_iter().filter_map(queued));
        let end = first + records.len() as u64;
        if end > imported {
            let total = queue.command(&Import { import, first, records }).await?.1;
            if total.map_err(|refusal| failure!("{refusal}"))? < end {
                bail!("the queue has forgotten this import, because many others ran meanwhile");
            }
        }
        pass.bar.inc(end - first);
        first = end;
    }
    Ok(())
}
