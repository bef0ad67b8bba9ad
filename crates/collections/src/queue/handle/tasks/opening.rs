//! Opening a task queue, and agreeing on its settings.

use std::sync::Arc;

use atomix_resource::text::brief;
use atomix_resource::{Consistency, Handle, NotDone, ResourceError, Session, Sharing, open_checked};

use crate::legacy;
use crate::queue::op::{Agree, Declare, QueueStatus, Status};
use crate::queue::settings::QueueSettings;
use crate::queue::state::Queue;

/// Opens a task queue. With `None`, it accepts the settings that the queue has. The default settings replace none.
pub(super) fn open(
    session: &Arc<dyn Session>,
    path: &str,
    wanted: Option<QueueSettings>,
    sharing: Sharing,
) -> impl Future<Output = Result<Handle<Queue>, ResourceError>> + Send + use<> {
    let own = wanted.filter(|wanted| *wanted != QueueSettings::default());
    open_checked(session, path, &own, sharing, move |handle| async move { agree(&handle, wanted).await })
}

/// Fails unless this client can use the queue with the settings that it wants.
async fn agree(handle: &Handle<Queue>, wanted: Option<QueueSettings>) -> Result<(), ResourceError> {
    let own = wanted.filter(|wanted| *wanted != QueueSettings::default());
    let found = declare(handle, own).await?;
    let Some(wanted) = wanted.filter(|wanted| *wanted != found) else { return Ok(()) };
    // Of all settings, only a capacity concerns a producer. Released programs rely on that refusal.
    if own.is_none() && (found.get_capacity().is_none() || !are_declared(handle).await?) {
        return Ok(());
    }
    let path = handle.path().to_owned();
    let wanted = match own {
        Some(_) => brief(wanted),
        None => "the default one, which has no capacity (`atomix.get(path)` accepts any)".into(),
    };
    let found = brief(found);
    if !status(handle).await?.overview.is_configured {
        return Err(ResourceError::OtherConfiguration { path, wanted, found });
    }
    // An instance of the former release must be able to restart in the middle of a deployment.
    tracing::warn!(
        queue = path,
        wanted,
        found,
        "the queue keeps the settings that were set with `configure`, and ignores the ones that this client \
         asked for"
    );
    Ok(())
}

/// Returns whether a client has declared the settings since the queue was last empty and unused. Servers up to
/// 0.1.2 can't tell.
async fn are_declared(handle: &Handle<Queue>) -> Result<bool, ResourceError> {
    match handle.query(&Status {}, Consistency::Linearizable).reply().await {
        Err(ResourceError::NotUnderstood { .. }) => Ok(false),
        status => Ok(status?.overview.is_timing_declared),
    }
}

/// Extends the queue, and tells it the settings that an opening can't carry. Returns the settings that the
/// queue has afterwards.
async fn declare(
    handle: &Handle<Queue>,
    wanted: Option<QueueSettings>,
) -> Result<QueueSettings, ResourceError> {
    let QueueStatus { overview, settings, .. } = status(handle).await?;
    let found = QueueSettings::from(settings);
    let is_settled =
        overview.is_timing_declared && (overview.is_configured || found != QueueSettings::default());
    if overview.is_extended && (is_settled || wanted.is_none()) {
        return Ok(found);
    }
    match send(handle, wanted).await {
        Ok(settings) => Ok(settings),
        // With servers up to 0.1.2, only the right to read, or a full disk, a client can still open a queue
        // that has the wanted settings.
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

/// Sends the wanted settings. `Declare` serves a client that wants none, and servers up to 0.1.2.
async fn send(handle: &Handle<Queue>, wanted: Option<QueueSettings>) -> Result<QueueSettings, ResourceError> {
    if let Some(wanted) = wanted {
        match handle.command(&Agree { settings: wanted.into() }).await {
            Err(ResourceError::NotUnderstood { .. }) if wanted.rate.is_none() => {}
            agreed => return Ok(agreed?.1.into()),
        }
    }
    Ok(handle.command(&Declare { settings: wanted.map(Into::into) }).await?.1.into())
}

/// Immediately asks for the settings and the numbers of tasks, with the query that the servers know.
pub(in crate::queue::handle) fn status(
    handle: &Handle<Queue>,
) -> impl Future<Output = Result<QueueStatus, ResourceError>> + Send + use<> {
    let status = handle.query(&Status {}, Consistency::Linearizable);
    let handle = handle.clone();
    async move {
        match status.reply().await {
            Err(ResourceError::NotUnderstood { .. }) => Box::pin(legacy::queue::status(&handle)).await,
            status => status,
        }
    }
}
