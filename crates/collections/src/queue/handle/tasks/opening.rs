//! Opening a task queue, and agreeing on its settings.

use std::sync::Arc;

use atomix_resource::text::brief;
use atomix_resource::{Consistency, Handle, NotDone, ResourceError, Session, Sharing, open_checked};

use crate::queue::op::{Declare, Inspect, Overview, Survey};
use crate::queue::settings::QueueSettings;
use crate::queue::state::Queue;

/// Opens a task queue. With `None`, it accepts the settings that the queue has.
pub(super) fn open(
    session: &Arc<dyn Session>,
    path: &str,
    wanted: Option<QueueSettings>,
    sharing: Sharing,
) -> impl Future<Output = Result<Handle<Queue>, ResourceError>> + Send + use<> {
    open_checked(session, path, &wanted, sharing, move |handle| async move { agree(&handle, wanted).await })
}

/// Fails unless this client can use the queue with the settings that it wants.
async fn agree(handle: &Handle<Queue>, wanted: Option<QueueSettings>) -> Result<(), ResourceError> {
    let found = declare(handle, wanted).await?;
    let Some(wanted) = wanted.filter(|wanted| *wanted != found) else { return Ok(()) };
    let path = handle.path().to_owned();
    let wanted = brief(wanted);
    let found = brief(found);
    if !survey(handle).await?.is_configured {
        return Err(ResourceError::OtherConfiguration { path, wanted, found });
    }
    // An instance of the former release must be able to restart in the middle of a deployment.
    tracing::warn!(queue = path, wanted, found, "the queue keeps the settings that `configure` has set");
    Ok(())
}

/// Extends the queue, and tells it the settings that an opening can't carry. Returns the settings that the
/// queue has afterwards.
async fn declare(
    handle: &Handle<Queue>,
    wanted: Option<QueueSettings>,
) -> Result<QueueSettings, ResourceError> {
    let overview = survey(handle).await?;
    let found = QueueSettings::from(overview.settings);
    if overview.is_extended && (overview.is_timing_declared || wanted.is_none()) {
        return Ok(found);
    }
    match handle.command(&Declare { settings: wanted.map(Into::into) }).await {
        Ok((_, settings)) => Ok(settings.into()),
        // Earlier servers, a client that may only read, and a full disk: all can open a queue that has the
        // wanted settings.
        Err(
            error @ (ResourceError::NotUnderstood { .. }
            | ResourceError::NotDone(NotDone::Forbidden | NotDone::Full)),
        ) => {
            let lacks_timing = wanted.is_some_and(|wanted| wanted.limits == found.limits && wanted != found);
            if lacks_timing { Err(error) } else { Ok(found) }
        }
        Err(error) => Err(error),
    }
}

/// Immediately asks for the settings and the numbers of tasks, with the query that the servers know.
pub(in crate::queue::handle) fn survey(
    handle: &Handle<Queue>,
) -> impl Future<Output = Result<Overview, ResourceError>> + Send + use<> {
    let survey = handle.query(&Survey {}, Consistency::Linearizable);
    let handle = handle.clone();
    async move {
        match survey.reply().await {
            Err(ResourceError::NotUnderstood { .. }) => {
                let found = handle.query(&Inspect {}, Consistency::Linearizable).await?.1;
                let tasks = [found.ready, found.in_hand, found.dead];
                Ok(Overview {
                    settings: found.settings.into(),
                    is_extended: false,
                    is_timing_declared: false,
                    is_configured: false,
                    tasks,
                })
            }
            overview => overview,
        }
    }
}
