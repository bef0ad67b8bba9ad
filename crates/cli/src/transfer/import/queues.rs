//! Imports queues in such a way that repeating an import never adds a task twice.
//!
//! The queue recognizes an exported task by its *origin*, which identifies the source queue and the task's ID
//! there. For records without an origin, the queue instead counts how many it received under an *import ID*,
//! which is a hash of the input.

use atomix::queue::Queue;
use atomix::queue::op::{
    Adjust, Agree, Find, FullRecord, HasOrigins, Import, ImportId, ImportOnce, ImportOnceWith, ImportWith,
    Imported, Origin, Pause, PauseFor, Policies, Policy, QueueRecord, QueueStatus, Reconfigure, SCHEDULES,
    Selector, SetUndoHandler, Status, StepState,
};
use atomix::resource::Handle;
use atomix::{Consistency, QueueSettings};
use sha2::{Digest, Sha256};

use super::pass::{Found, Pass};
use super::results;
use crate::exit::{Result, bail, failure, note};
use crate::legacy;
use crate::transfer::record::{QueueSetup, Record};

/// A summary of one queue's records in the input.
struct Summary {
    setup: Option<(u64, QueueSetup)>,
    /// The import ID that version 0.1.3 used, which is a hash of the export's identity and all of the queue's
    /// records.
    id_of_file: ImportId,
    /// Like `id_of_file`, but only hashes the records that have no origin (a source queue and task ID).
    id_of_rest: ImportId,
    /// A hash of all of the queue's records. Any two exports that contain the same tasks have the same hash.
    id_of_all: ImportId,
    records: u64,
    tasks: u64,
    /// The number of tasks that have an origin.
    origins: u64,
    /// The line number of the first task.
    first_task: Option<u64>,
    /// The number of results, which `records` doesn't include.
    results: u64,
    /// Whether any task has steps or other data that version 0.3.0 added.
    has_worklogs: bool,
}

/// How far previous imports of the same input got.
struct Progress {
    /// Whether tasks are sent with their origins.
    uses_origins: bool,
    /// The ID of this import. The queue uses the ID to count how many records it has received without an
    /// origin (a source queue and task ID).
    import: ImportId,
    counted: u64,
    known_origins: u64,
}

pub(super) async fn import(pass: &mut Pass<'_>) -> Result {
    let summary = summarize(pass)?;
    let Summary { setup, records, first_task, .. } = summary;
    let queue = pass.open::<Queue>(&None).await?;
    let status = queue.query(&Status {}, Consistency::Linearizable).await?.1;
    if summary.has_worklogs {
        // This query fails during an upgrade, so the import stops before it has written anything.
        queue.query(&Policies {}, Consistency::Linearizable).await?;
    }
    let progress = find_progress(pass, &queue, &summary).await?;
    let imported = progress.counted.saturating_add(progress.known_origins).min(records);
    // Apply the settings first, because waiting workers may take the tasks as soon as they are added.
    if let Some((line, setup)) = setup {
        set_up(pass, &queue, &status, line, setup).await?;
    }
    let has_others = imported == 0 && status.overview.tasks.iter().any(|tasks| *tasks > 0);
    if let Some(line) = first_task.filter(|_| has_others && !pass.args.append) {
        pass.keep_existing(
            records + summary.results,
            line,
            "already has tasks; use --append to add the imported tasks to \
            them, or --skip-existing to leave the queue as it is",
        );
        pass.bar.inc(records + summary.results);
        return Ok(());
    }
    // Add the results first, so that no imported task gets one of their IDs.
    if summary.results > 0 {
        results::import(pass, &queue).await?;
    }
    if !pass.is_writing {
        let counts_tasks = summary.tasks > if progress.uses_origins { summary.origins } else { 0 };
        pass.bar.suspend(|| report_repeats(pass, imported, counts_tasks));
    }
    let taken = if has_others { taken_keys(pass, &queue).await? } else { 0 };
    pass.tally.same += imported;
    pass.tally.skipped += taken;
    pass.tally.new += records - imported - taken;
    if pass.is_writing {
        return add(pass, &queue, &progress).await;
    }
    pass.bar.inc(records);
    Ok(())
}

fn report_repeats(pass: &Pass<'_>, imported: u64, counts_tasks: bool) {
    let path = pass.path;
    if imported > 0 {
        note(&format!(
            "{imported} of these lines were already imported into {path} and won't be added twice. If you \
             want to import them again, and the queue has no other items that you need, delete the queue \
             first"
        ));
    }
    let is_piped_export = pass.args.file.as_os_str() == "-" && pass.input.facts.folder.is_some();
    if counts_tasks && is_piped_export {
        note(&format!(
            "warning: running this export and import again may duplicate the tasks of {path}, because the \
             export is from a version before 0.1.4. To retry safely, save the export to a \
             file and import that same file each time"
        ));
    }
}

async fn find_progress(pass: &Pass<'_>, queue: &Handle<Queue>, summary: &Summary) -> Result<Progress> {
    let mut known_origins = 0;
    if summary.origins > 0 {
        let earlier = legacy::counted_import(queue, summary.id_of_file, summary.id_of_all).await?;
        if let Some((import, counted)) = earlier {
            return Ok(Progress { uses_origins: false, import, counted, known_origins });
        }
        for batch in pass.batches() {
            let origins = batch?.iter().filter_map(|(_, record)| origin_of(record)).collect();
            let known = queue.query(&HasOrigins { origins }, Consistency::Linearizable).await?.1;
            known_origins += known.into_iter().map(u64::from).sum::<u64>();
        }
    }
    let counted = queue.query(&Imported { import: summary.id_of_rest }, Consistency::Linearizable).await?.1;
    Ok(Progress { uses_origins: true, import: summary.id_of_rest, counted, known_origins })
}

fn origin_of(record: &Record) -> Option<Origin> {
    if let Record::Queued(_, origin, _) = record { *origin } else { None }
}

/// Counts the tasks that the queue will skip because it already has a task with the same key.
async fn taken_keys(pass: &Pass<'_>, queue: &Handle<Queue>) -> Result<u64> {
    let find = |(_, record)| match record {
        Record::Queued(QueueRecord::Task(record), ..) if !record.is_dead && !record.extras.is_rerun => {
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
    let mut rest = Sha256::new_with_prefix(pass.resource.export_hash);
    let mut file = rest.clone();
    let mut all = Sha256::new();
    let mut setup = None;
    let mut first_task = None;
    let [mut records, mut tasks, mut origins, mut results] = [0_u64; 4];
    let mut has_worklogs = false;
    let mut last_origin = None;
    let mut ascends = true;
    for record in pass.records() {
        let (line, record) = record?;
        if let Record::Settings(settings) = record {
            setup = Some((line, settings));
        }
        results += u64::from(matches!(record, Record::Result(_)));
        let Record::Queued(record, origin, worklog) = record else { continue };
        has_worklogs |= worklog.is_some();
        records += 1;
        if matches!(record, QueueRecord::Task(_)) {
            tasks += 1;
            first_task = first_task.or(Some(line));
        }
        let bytes = postcard::to_allocvec(&record).map_err(|error| failure!("{error}"))?;
        file.update(&bytes);
        if let Some(Origin { queue, id }) = origin {
            origins += 1;
            ascends &= last_origin.replace((queue, id)) < Some((queue, id));
            all.update(queue.to_le_bytes());
            all.update(id.0.to_le_bytes());
            continue;
        }
        rest.update(&bytes);
        match &record {
            QueueRecord::Task(_) => all.update(&bytes),
            QueueRecord::Schedule(name, ..) => all.update(name),
        }
    }
    let schedules = records - tasks;
    if schedules > SCHEDULES as u64 {
        bail!(Usage, "the input has {schedules} schedules, but the maximum is {SCHEDULES}");
    }
    if !ascends {
        check_origins(pass)?;
    }
    let [id_of_file, id_of_rest, id_of_all] = [file, rest, all].map(|hash| {
        let hash = hash.finalize();
        ImportId(std::array::from_fn(|place| hash[place]))
    });
    Ok(Summary {
        setup,
        id_of_file,
        id_of_rest,
        id_of_all,
        records,
        tasks,
        origins,
        first_task,
        results,
        has_worklogs,
    })
}

/// Rejects the input if two lines have the same origin, because the queue would skip the second one.
fn check_origins(pass: &Pass<'_>) -> Result {
    let mut origins = Vec::new();
    for record in pass.records() {
        let (line, record) = record?;
        origins.extend(origin_of(&record).map(|origin| (origin, line)));
    }
    origins.sort_unstable_by_key(|(origin, line): &(Origin, u64)| (origin.queue, origin.id, *line));
    for [(one, first), (next, second)] in origins.array_windows::<2>() {
        if one == next {
            bail!(
                Usage,
                "lines {first} and {second} have the same origin, so they describe the same task; if you \
                 copied a line, remove `origin` from the copy. If you concatenated several exports of \
                 one queue, import them separately"
            );
        }
    }
    Ok(())
}

async fn set_up(
    pass: &mut Pass<'_>,
    queue: &Handle<Queue>,
    status: &QueueStatus,
    line: u64,
    setup: QueueSetup,
) -> Result {
    let QueueSetup { settings, is_configured, is_paused, resumes_in_ms, policy, has_undo_handler } = setup;
    let passed = pass.input.facts.age_ms(line).unwrap_or_default();
    let pause_ms = resumes_in_ms.unwrap_or_default().saturating_sub(passed);
    let has_none = status.settings == QueueSettings::default().into() && !status.overview.is_configured;
    let is_untouched = has_none && status.overview.tasks == [0; 3];
    // An import can pause a queue, but never resumes one.
    let needs_pause = (is_paused || pause_ms > 0) && !status.is_paused;
    let needs_settings = status.settings != settings || (is_configured && !status.overview.is_configured);
    // These settings only change if the input names them.
    let (found_policy, had_undo_handler) = if policy != Policy::default() || has_undo_handler {
        queue.query(&Policies {}, Consistency::Linearizable).await?.1
    } else {
        Default::default()
    };
    let needs_policy = policy.or(found_policy) != found_policy;
    let needs_undo_handler = has_undo_handler && !had_undo_handler;
    let replaces_policy = policy.or(found_policy) != found_policy.or(policy);
    let found = if !needs_pause && !needs_settings && !needs_policy && !needs_undo_handler {
        Found::Same
    } else if !replaces_policy && (is_untouched || !needs_pause && !needs_settings) {
        Found::Nothing
    } else {
        Found::Other
    };
    if !pass.decide(line, found) {
        return Ok(());
    }
    if needs_pause && is_paused {
        queue.command(&Pause { is_paused }).await?;
    } else if needs_pause {
        queue.command(&PauseFor { ms: pause_ms }).await?;
    }
    if needs_undo_handler {
        queue.command(&SetUndoHandler { is_on: true }).await?;
    }
    if needs_policy {
        // Only a command that configures the queue can replace the values of a configured queue.
        let settings = status.overview.is_configured.then_some(settings);
        queue.command(&Adjust { policy, settings }).await?;
    }
    if is_configured || queue.command(&Agree { settings }).await?.1 != settings {
        queue.command(&Reconfigure { settings }).await?;
    }
    Ok(())
}

async fn add(pass: &Pass<'_>, queue: &Handle<Queue>, progress: &Progress) -> Result {
    let mut first = 0;
    for batch in pass.batches() {
        let mut queued = Vec::new();
        for (line, record) in batch? {
            let Record::Queued(mut record, origin, mut worklog) = record else { continue };
            let passed = pass.input.facts.age_ms(line).unwrap_or_default();
            for (_, state) in worklog.iter_mut().flat_map(|worklog| &mut worklog.steps) {
                if let StepState::Sleep(left) = state {
                    *left = left.saturating_sub(passed);
                }
            }
            if let QueueRecord::Task(record) = &mut record {
                record.task.delay_ms = record.task.delay_ms.saturating_sub(passed);
            }
            queued
                .push((origin.filter(|_| progress.uses_origins), (record, worklog.map(|worklog| *worklog))));
        }
        for run in queued.chunk_by(|one, next| one.0.is_some() == next.0.is_some()) {
            let origins = Vec::from_iter(run.iter().filter_map(|(origin, _)| *origin));
            let records = Vec::from_iter(run.iter().map(|(_, record)| record.clone()));
            if origins.is_empty() {
                add_counted(queue, progress, first, records).await?;
                first += run.len() as u64;
            } else {
                add_once(queue, origins, records).await?;
            }
        }
        pass.bar.inc(queued.len() as u64);
    }
    Ok(())
}

async fn add_counted(
    queue: &Handle<Queue>,
    progress: &Progress,
    first: u64,
    records: Vec<FullRecord>,
) -> Result {
    let end = first + records.len() as u64;
    if end > progress.counted {
        let import = progress.import;
        let (_, total) = if records.iter().any(|(_, worklog)| worklog.is_some()) {
            queue.command(&ImportWith { import, first, records }).await?
        } else {
            let records = records.into_iter().map(|(record, _)| record).collect();
            queue.command(&Import { import, first, records }).await?
        };
        if total.map_err(|refusal| failure!("{refusal}"))? < end {
            bail!(
                "the queue lost track of this import's progress, because too many other imports ran in the \
                 meantime"
            );
        }
    }
    Ok(())
}

async fn add_once(queue: &Handle<Queue>, origins: Vec<Origin>, records: Vec<FullRecord>) -> Result {
    // Filter out the tasks that were already imported. The queue would skip them anyway, but if the cluster
    // is at its quota, it would reject the whole command.
    let known = queue.query(&HasOrigins { origins: origins.clone() }, Consistency::Linearizable).await?.1;
    let new = origins.into_iter().zip(records).zip(known).filter(|(_, is_known)| !is_known);
    let records = Vec::from_iter(new.map(|(record, _)| record));
    let (_, reply) = if records.is_empty() {
        return Ok(());
    } else if records.iter().any(|(_, (_, worklog))| worklog.is_some()) {
        queue.command(&ImportOnceWith { records }).await?
    } else {
        let records = records.into_iter().map(|(origin, (record, _))| (origin, record)).collect();
        queue.command(&ImportOnce { records }).await?
    };
    reply.map_err(|refusal| failure!("{refusal}"))
}
