//! Opens a task queue, and reconciles the client's settings with those that the queue already has.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use atomix_resource::text::brief;
use atomix_resource::{Consistency, Handle, NotDone, ResourceError, Session, Sharing, open_checked};
use futures_util::future::Either;

use crate::queue::op::{Adjust, Agree, Declare, Policies, Policy, QueueStatus, Status};
use crate::queue::settings::QueueSettings;
use crate::queue::state::Queue;

/// Opens a task queue. If `wanted` is `None`, any existing settings are accepted. Passing the default
/// settings never replaces the queue's settings.
pub(super) fn open(
    session: &Arc<dyn Session>,
    path: &str,
    wanted: Option<QueueSettings>,
    sharing: Sharing,
) -> impl Future<Output = Result<Handle<Queue>, ResourceError>> + Send + use<> {
    let named = wanted.unwrap_or_default().policy;
    let wanted = wanted.map(|wanted| QueueSettings { policy: Policy::default(), ..wanted });
    let own = wanted.filter(|wanted| *wanted != QueueSettings::default());
    if let Err(error) = wanted.unwrap_or_default().check(path) {
        return Either::Left(ready(Err(error)));
    }
    let has_opened = AtomicBool::new(false);
    let check = move |handle| {
        let is_recovery = has_opened.swap(true, Relaxed);
        async move {
            agree(&handle, wanted).await?;
            adjust(&handle, named, is_recovery).await
        }
    };
    Either::Right(open_checked(session, path, &own, sharing, check))
}

/// Proposes the `wanted` settings to the queue. Returns an error if the queue keeps settings that conflict
/// with them, unless those were set with `configure`.
async fn agree(handle: &Handle<Queue>, wanted: Option<QueueSettings>) -> Result<(), ResourceError> {
    let own = wanted.filter(|wanted| *wanted != QueueSettings::default());
    let found = declare(handle, own).await?;
    let Some(wanted) = wanted.filter(|wanted| *wanted != found) else { return Ok(()) };
    // A client with the default settings is typically a producer, and capacity is the only setting that
    // affects producers. If the queue has a declared capacity, opening it must still fail, because existing
    // applications rely on that.
    if own.is_none() && (found.get_capacity().is_none() || !status(handle).await?.overview.is_timing_declared)
    {
        return Ok(());
    }
    let path = handle.path().to_owned();
    let wanted = match own {
        Some(_) => brief(wanted),
        None => "the default one, which has no capacity limit (use `atomix.get(path)` to accept any \
            configuration)"
            .into(),
    };
    let found = brief(found);
    if !status(handle).await?.overview.is_configured {
        return Err(ResourceError::OtherConfiguration { path, wanted, found });
    }
    // Only warn, because an instance of the application's previous version must be able to restart during a
    // deployment that changed the settings.
    tracing::warn!(
        queue = path,
        wanted,
        found,
        "ignoring the settings that this client requested, because the queue's settings were set with `configure`"
    );
    Ok(())
}

/// Sets the settings that only change when they are named. After a session recovery, this only restores those
/// that the queue has lost, because a newer deployment may have changed the others.
async fn adjust(handle: &Handle<Queue>, named: Policy, is_recovery: bool) -> Result<(), ResourceError> {
    if named == Policy::default() {
        return Ok(());
    }
    let found = policy(handle).await?;
    let wanted = if is_recovery { found.or(named) } else { named.or(found) };
    if wanted == found {
        return Ok(());
    }
    let policy = if is_recovery { wanted } else { named };
    let found = match handle.command(&Adjust { policy, settings: None }).await {
        // The client couldn't submit or take a task anyway.
        Err(ResourceError::NotDone(NotDone::Forbidden)) => return Ok(()),
        adjusted => adjusted?.1,
    };
    if policy.or(found) != found {
        tracing::warn!(
            queue = handle.path(),
            wanted = ?named,
            ?found,
            "ignoring the settings that this client requested, because the queue's settings were set with `configure`"
        );
    }
    Ok(())
}

/// Enables the queue's task queue features if necessary, and sends the settings that aren't part of the
/// request to open a queue. Returns the queue's resulting settings.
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
        // The command can fail because the client has only read permission, or a disk is full. The client can
        // still open the queue if it already has the wanted settings.
        Err(error @ ResourceError::NotDone(NotDone::Forbidden | NotDone::Full)) => {
            let lacks_timing = wanted.is_some_and(|wanted| wanted.limits == found.limits && wanted != found);
            if lacks_timing { Err(error) } else { Ok(found) }
        }
        Err(error) => Err(error),
    }
}

/// Sends the wanted settings with `Agree`, or uses `Declare` if there are none.
async fn send(handle: &Handle<Queue>, wanted: Option<QueueSettings>) -> Result<QueueSettings, ResourceError> {
    Ok(match wanted {
        Some(wanted) => handle.command(&Agree { settings: wanted.into() }).await?.1.into(),
        None => handle.command(&Declare { settings: None }).await?.1.into(),
    })
}

/// Immediately queries the queue's settings and task counts.
pub(in crate::queue::handle) fn status(
    handle: &Handle<Queue>,
) -> impl Future<Output = Result<QueueStatus, ResourceError>> + Send + use<> {
    handle.query(&Status {}, Consistency::Linearizable).reply()
}

/// Immediately queries the settings that [`status`] doesn't report.
pub(in crate::queue::handle) fn policy(
    handle: &Handle<Queue>,
) -> impl Future<Output = Result<Policy, ResourceError>> + Send + use<> {
    let policies = handle.query(&Policies {}, Consistency::Linearizable);
    async move {
        match policies.await {
            // A cluster that hasn't enabled this query has no such settings either.
            Err(ResourceError::NotUnderstood { .. }) => Ok(Policy::default()),
            policies => Ok(policies?.1.0),
        }
    }
}
