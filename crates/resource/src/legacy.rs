//! Opens a resource that may have either the current resource type or the legacy type that it replaces.
//!
//! 0.1.0 is the last release that has only the legacy built-in types. Resources that it created keep their
//! type after an upgrade.
//!
//! In every crate, a module named `legacy` contains only code that stored data needs: a resource type of
//! 0.1.0, or a replaced rule by which older log entries are still applied.

use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::envelope::Sharing;
use atomix_session::Session;

use crate::client::handle::Handle;
use crate::client::management;
use crate::client::opening::{KIND_SUPPORT_TIMEOUT, Opening};
use crate::error::ResourceError;
use crate::state::resource::Resource;

/// How many times to retry if other clients keep deleting the resource and recreating it with the other type.
const ATTEMPTS: usize = 5;
/// How long to wait for a new cluster to enable the current type. A map or lock is often the first thing that
/// a program opens, so the wait also covers a server that was briefly unreachable while the cluster formed.
const TYPE_TIMEOUT: Duration = KIND_SUPPORT_TIMEOUT.saturating_mul(2);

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
    /// If no resource exists at the path, this creates one of the current type.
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
                let mut is_legacy = false;
                if let Err(ResourceError::UnknownKind(_)) = current {
                    is_legacy =
                        management::exists(&session, &path).await?.is_some_and(|kind| kind == L::KIND);
                    if !is_legacy {
                        current = Opening::new(&session, &path, &(), sharing, TYPE_TIMEOUT).await;
                    }
                }
                is_legacy |=
                    matches!(&current, Err(ResourceError::WrongKind { found, .. }) if found == L::KIND);
                if !is_legacy {
                    break;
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
