//! Opens a resource that may have either the current resource type or the legacy type that it replaces.
//!
//! 0.1.0 is the last release that has only the legacy built-in types. Resources that it created keep their
//! type after an upgrade.

use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::envelope::Sharing;
use atomix_session::Session;

use crate::client::handle::Handle;
use crate::client::management;
use crate::client::opening::Opening;
use crate::error::ResourceError;
use crate::state::resource::Resource;

/// How many times to retry if other clients keep deleting the resource and recreating it with the other type.
const ATTEMPTS: usize = 5;

/// A handle to a resource that has either the current resource type `C` or the legacy type `L` that `C`
/// replaces.
///
/// Existing resources keep their type after an upgrade, so a client may find either type at a path.
#[derive(Clone, Debug)]
pub enum CurrentOrLegacy<C: Resource, L: Resource> {
    /// A handle to a resource of the current type.
    Current(Handle<C>),
    /// A handle to a resource of the legacy type.
    Legacy(Handle<L>),
}

impl<C, L> CurrentOrLegacy<C, L>
where
    C: Resource<Configuration = ()>,
    L: Resource<Configuration = ()>,
{
    /// Opens the resource at `path`, whichever of the two types it has.
    ///
    /// If no resource exists at the path, this creates one of the current type. If some server in the cluster
    /// doesn't support the current type yet, this creates one of the legacy type instead.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Handle::open`].
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
        sharing: Sharing,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<C, L> {
        // Don't wait for the current type to be enabled on the first attempt, because the path may already
        // hold a legacy resource.
        let opening = Opening::<C>::new(session, path, &(), sharing, Duration::ZERO);
        let session = session.clone();
        let path = Arc::<str>::from(path);
        async move {
            let mut current = opening.await;
            for _ in 0..ATTEMPTS {
                if let Err(ResourceError::UnknownKind(_)) = current
                    && management::exists(&session, &path).await?.is_none()
                {
                    // A newly formed cluster takes a moment to enable its resource types, so try again and
                    // wait.
                    current = Handle::open(&session, &path, &(), sharing).await;
                    if let Err(ResourceError::UnknownKind(_)) = current {
                        // If a server is down, both types are enabled together when it returns. Wait for the
                        // legacy type, and then try the current type once more so that it takes precedence.
                        wait_for_level::<L>(&session).await?;
                        current = Opening::new(&session, &path, &(), sharing, Duration::ZERO).await;
                    }
                }
                match current {
                    Err(ResourceError::WrongKind { found, .. }) if found == L::KIND => {}
                    Err(ResourceError::UnknownKind(_)) => {}
                    other => return other.map(CurrentOrLegacy::Current),
                }
                match Handle::open(&session, &path, &(), sharing).await {
                    Err(ResourceError::WrongKind { found, .. }) if found == C::KIND => {}
                    legacy => return legacy.map(CurrentOrLegacy::Legacy),
                }
                current = Handle::open(&session, &path, &(), sharing).await;
            }
            current.map(CurrentOrLegacy::Current)
        }
    }
}

/// Waits until the cluster enables the resource type `R`, without creating anything.
///
/// This works by opening the empty path. The leader checks the type before it logs the request, and the path
/// is rejected only when the request is applied.
async fn wait_for_level<R: Resource<Configuration = ()>>(
    session: &Arc<dyn Session>,
) -> Result<(), ResourceError> {
    match Handle::<R>::open(session, "", &(), Sharing::Shared).await {
        Err(unknown @ ResourceError::UnknownKind(_)) => Err(unknown),
        _ => Ok(()),
    }
}
