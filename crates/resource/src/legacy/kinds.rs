//! Opens a resource whose path may hold the current kind, or the legacy kind that it replaces.
//!
//! 0.1.0 is the last release that knows only Atomix's legacy kinds. Its resources keep their kind after an
//! upgrade.

use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::envelope::Sharing;
use atomix_session::Session;

use crate::client::handle::Handle;
use crate::client::management;
use crate::client::opening::Opening;
use crate::error::ResourceError;
use crate::state::resource::Resource;

/// How often a resource is opened again that another client deletes meanwhile, and creates as the other kind.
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
        // The first attempt does not wait for the level of the current kind: the path may have a resource
        // already.
        let opening = Opening::<C>::new(session, path, &(), sharing, Duration::ZERO);
        let session = session.clone();
        let path = Arc::<str>::from(path);
        async move {
            let mut current = opening.await;
            for _ in 0..ATTEMPTS {
                if let Err(ResourceError::UnknownKind(_)) = current
                    && management::exists(&session, &path).await?.is_none()
                {
                    // The servers of a cluster that has just formed take a moment to find out what all of
                    // them know.
                    current = Handle::open(&session, &path, &(), sharing).await;
                    if let Err(ResourceError::UnknownKind(_)) = current {
                        // If one of them is away, both kinds get their levels at once when it returns. Then
                        // the current one must win.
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

/// Waits until the cluster has a level for a kind, and creates nothing: servers check the level first, and
/// then refuse the empty path.
async fn wait_for_level<R: Resource<Configuration = ()>>(
    session: &Arc<dyn Session>,
) -> Result<(), ResourceError> {
    match Handle::<R>::open(session, "", &(), Sharing::Shared).await {
        Err(unknown @ ResourceError::UnknownKind(_)) => Err(unknown),
        _ => Ok(()),
    }
}
