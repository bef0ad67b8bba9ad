//! A workload for the results, steps and undoing of tasks. It uses a queue of its own, which has no other worker.

use atomix_collections::queue::op::{
    AbortWithin, AddKept, Adjust, BeginStep, CancelGroup, ClaimWith, Complete, DiscardWithin, Extras,
    FinishStep, Follow, Given, History, ImportId, ImportOnceWith, ImportResults, ImportWith, Leave,
    ListGroups, NewTask, Outcome, Policies, Policy, Reader, Selector, SetProgress, SetUndoHandler, SkipUndo,
    StepRefusal, StepState, Ticket,
};
use atomix_collections::queue::{Queue, Returned};
use atomix_protocol::codec;
use atomix_resource::grant::{Verdict, Wait};
use atomix_resource::{Consistency, Handle, Sequence, Sharing, management};
use bytes::Bytes;

use super::{Pass, QUEUE, Stop, User};
use crate::sim::checks::Invariant;

const OUTPUT: Bytes = Bytes::from_static(&[7]);
const RESULT: Bytes = Bytes::from_static(&[8]);

/// Claims the task that must be available. Returns the number of the request, and the task's ticket.
async fn claim(queue: &Handle<Queue>) -> Result<(Sequence, Ticket), Stop> {
    let mut request = Sequence::ZERO;
    let claim = ClaimWith { wait: Wait::No, reader: Reader::ANY, undoes: true };
    let (_, verdict) = queue.command_numbered(&claim, |sequence| request = sequence).await?;
    let Verdict::Granted(Given::Item(item)) = verdict else {
        return Ok(fail!(Invariant::ResourceGuarantees, "a claim for a due task got {verdict:?}")?);
    };
    Ok((request, codec::take_from_bytes(&item.value)?.0))
}

impl User {
    /// Runs two tasks of one group at once. One is completed, and the other is aborted after a step and undone.
    pub(super) async fn use_steps(&mut self) -> Pass {
        let path = format!("{QUEUE}-{}", self.random.next());
        let queue = Handle::<Queue>::open(&self.session, &path, &None, Sharing::Shared).await?;
        let policy = Policy { keep_results_ms: None, group_concurrency: Some(2) };
        queue.command(&Adjust { policy, settings: None }).await?;
        let task = NewTask { value: vec![0].into(), delay_ms: 0, priority: 0, key: None };
        let extras = Extras { group: Some("g".into()), ..Extras::default() };
        queue.command(&AddKept { tasks: vec![((task, extras), u64::MAX); 3] }).await?.1?;
        let (first, second) = (claim(&queue).await?, claim(&queue).await?);
        let groups = queue.query(&ListGroups { after: None }, Consistency::Linearizable).await?.1;
        let (_, canceled) = queue.command(&CancelGroup { group: "g".into(), from: None }).await?;
        let found = queue.query(&Policies {}, Consistency::Linearizable).await?.1;
        let is_right = canceled.tasks == 1
            && matches!(&groups[..], [group] if group.running == 2)
            && found == (policy, true);
        check!(
            Invariant::ResourceGuarantees,
            is_right,
            "{groups:?} with {found:?} has canceled {canceled:?}"
        )?;

        queue.command(&SetProgress { token: first.1.token, value: OUTPUT }).await?.1?;
        queue.command(&Complete::new(first.0, RESULT)).await?;
        let report = queue.query(&Follow { task: first.1.id }, Consistency::Linearizable).await?.1;
        let has_result = report.as_ref().is_some_and(|report| report.result == Some(Ok(RESULT)));
        check!(Invariant::ResourceGuarantees, has_result, "a completed task is {report:?}")?;
        undo(&queue, second).await?;

        queue.command(&ImportWith { import: ImportId([0; 16]), first: 0, records: Vec::new() }).await?.1?;
        queue.command(&ImportOnceWith { records: Vec::new() }).await?.1?;
        queue.command(&ImportResults { results: Vec::new() }).await?;
        queue.command(&SetUndoHandler { is_on: false }).await?;
        management::delete(&self.session, &path, false).await?;
        Ok(())
    }
}

/// Stores a step, aborts its task, and checks what the undo handler gets.
async fn undo(queue: &Handle<Queue>, (request, Ticket { id, token, .. }): (Sequence, Ticket)) -> Pass {
    let begin = |token| BeginStep { token, name: "s".into(), call: 0, sleep_ms: None };
    queue.command(&begin(token)).await?.1?;
    queue.command(&FinishStep { token, name: "s".into(), output: OUTPUT, must_be_first: true }).await?.1?;
    queue.command(&AbortWithin { task: Selector::Id(id) }).await?;
    let late = queue.command(&begin(token)).await?.1;
    check!(Invariant::ResourceGuarantees, late == Err(StepRefusal::Lost), "an aborted attempt got {late:?}")?;
    queue.command(&Leave { request, because: Returned::GivenBack }).await?;

    let (_, ticket) = claim(queue).await?;
    let begun = queue.command(&begin(ticket.token)).await?.1;
    let history = queue.query(&History { task: id }, Consistency::Linearizable).await?.1;
    let steps = [("s".into(), StepState::Stored(OUTPUT))];
    let is_right = begun == Err(StepRefusal::OtherHandler)
        && history
            .as_ref()
            .is_some_and(|it| it.outcome == Some(Outcome::Removed) && it.worklog.steps == steps);
    check!(Invariant::ResourceGuarantees, is_right, "an undo handler got {begun:?} and {history:?}")?;
    let is_discarded = queue.command(&DiscardWithin { item: id }).await?.1;
    let is_skipped = queue.command(&SkipUndo { task: id }).await?.1;
    Ok(check!(
        Invariant::ResourceGuarantees,
        !is_discarded && is_skipped,
        "a task was lost before it was undone"
    )?)
}
