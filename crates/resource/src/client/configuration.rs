//! Opens resources that are created with a configuration, and checks that an existing resource is compatible.

use std::fmt::Display;
use std::sync::Arc;

use atomix_protocol::client::Consistency;
use atomix_protocol::envelope::Sharing;
use atomix_protocol::text::brief;
use atomix_session::Session;

use super::handle::Handle;
use crate::error::ResourceError;
use crate::state::operation::{Answer, Operation};
use crate::state::resource::Resource;

/// Opens a resource that requires a configuration, creating the resource if it doesn't exist.
///
/// If the resource already exists, its configuration must equal `configuration`. To check this, the function
/// sends the `inspect` query and calls `found` to extract the configuration from the reply. Pass `None` to
/// open an existing resource whatever its configuration is.
///
/// # Errors
/// - Returns [`ResourceError::OtherConfiguration`] if the resource exists with a different configuration.
/// - Returns [`ResourceError::NotConfigured`] if the resource doesn't exist and `configuration` is `None`.
/// - Also fails for the same reasons as [`Handle::open`].
pub fn open_configured<S, T, Q>(
    session: &Arc<dyn Session>,
    path: &str,
    configuration: &Option<T>,
    sharing: Sharing,
    inspect: Q,
    found: fn(&Q::Reply) -> T,
) -> impl Future<Output = Result<Handle<S>, ResourceError>> + Send + use<S, T, Q>
where
    S: Resource<Configuration = Option<T>> + Answer<Q>,
    T: Clone + Display + PartialEq + Send + Sync + 'static,
    Q: Operation<Reply: Send + 'static> + Clone + Send + Sync + 'static,
{
    let wanted = configuration.clone();
    open_checked(session, path, configuration, sharing, move |handle: Handle<S>| {
        let wanted = wanted.clone();
        let inspect = inspect.clone();
        async move {
            let Some(wanted) = wanted else { return Ok(()) };
            let present = found(&handle.query(&inspect, Consistency::Linearizable).await?.1);
            if present == wanted {
                return Ok(());
            }
            let path = handle.path().into();
            Err(ResourceError::OtherConfiguration { path, wanted: brief(wanted), found: brief(present) })
        }
    })
}

/// Opens a resource that requires a configuration. The `check` function decides whether the resource is
/// compatible.
///
/// Use this function instead of [`open_configured`] if comparing configurations for equality is not enough.
/// `check` must return [`ResourceError::OtherConfiguration`] if the handle must not use the resource. It runs
/// again if the client recovers its session and finds a different resource at the path.
#[doc(hidden)]
pub fn open_checked<S, T, C, F>(
    session: &Arc<dyn Session>,
    path: &str,
    configuration: &Option<T>,
    sharing: Sharing,
    check: C,
) -> impl Future<Output = Result<Handle<S>, ResourceError>> + Send + use<S, T, C, F>
where
    S: Resource<Configuration = Option<T>>,
    C: Fn(Handle<S>) -> F + Send + Sync + 'static,
    F: Future<Output = Result<(), ResourceError>> + Send + 'static,
{
    let opening = Handle::<S>::open(session, path, configuration, sharing);
    let lacks_configuration = configuration.is_none();
    async move {
        let handle = opening.await.map_err(|error| match error {
            ResourceError::BadConfiguration(path) if lacks_configuration => {
                ResourceError::NotConfigured(path)
            }
            other => other,
        })?;
        check(handle.clone()).await?;
        handle.check_again(move |later| {
            let outcome = check(later);
            Box::pin(async move {
                match outcome.await {
                    Ok(()) => Ok(true),
                    Err(ResourceError::OtherConfiguration { .. }) => Ok(false),
                    Err(error) => Err(error),
                }
            })
        });
        Ok(handle)
    }
}
