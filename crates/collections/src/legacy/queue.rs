//! Fallbacks that use the task queue's older operations. A handle calls one of these functions when the
//! servers reject the current operation with `NotUnderstood`.

use atomix_resource::{Call, Consistency, Handle, Index, ResourceError};

use crate::queue::op::{
    Configure, Extras, Find, Inspect, List, Overview, QueueStatus, Selector, Summary, Survey, TaskState,
};
use crate::queue::{Queue, QueueSettings};

/// The fallback for `Status` on servers up to 0.1.2, which can't pause a queue and don't measure wait times.
pub(crate) async fn status(queue: &Handle<Queue>) -> Result<QueueStatus, ResourceError> {
    let overview = match queue.query(&Survey {}, Consistency::Linearizable).await {
        Err(ResourceError::NotUnderstood { .. }) => survey(queue).await?,
        answer => answer?.1,
    };
    let settings = QueueSettings::from(overview.settings).into();
    Ok(QueueStatus { overview, settings, is_paused: false, longest_wait_ms: 0 })
}

/// The fallback for `Survey` on servers up to 0.1.1.
async fn survey(queue: &Handle<Queue>) -> Result<Overview, ResourceError> {
    let (_, found) = queue.query(&Inspect {}, Consistency::Linearizable).await?;
    Ok(Overview {
        settings: found.settings.into(),
        is_extended: false,
        is_timing_declared: false,
        is_configured: false,
        tasks: [found.ready, found.in_hand, found.dead],
    })
}

/// The fallback for `Reconfigure` on servers up to 0.1.2. The older command doesn't support rate limits.
pub(crate) fn configure(queue: &Handle<Queue>, settings: QueueSettings) -> Call<()> {
    queue.command(&Configure { settings: settings.into() })
}

/// The fallback for `ListExtras` on servers up to 0.1.2, whose tasks have no groups or headers.
pub(crate) async fn list(
    queue: &Handle<Queue>,
    state: TaskState,
    after: Index,
) -> Result<Vec<(Summary, Extras)>, ResourceError> {
    let (_, tasks) = queue.query(&List { state, after }, Consistency::Linearizable).await?;
    Ok(tasks.into_iter().map(|task| (task, Extras::default())).collect())
}

/// The fallback for `FindExtras` on servers up to 0.1.2.
pub(crate) async fn find(
    queue: &Handle<Queue>,
    task: Selector,
) -> Result<Option<(Summary, Extras)>, ResourceError> {
    let (_, found) = queue.query(&Find { task }, Consistency::Linearizable).await?;
    Ok(found.map(|task| (task, Extras::default())))
}
