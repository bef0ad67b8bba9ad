//! Resources that are created with a configuration.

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

/// Opens a resource that needs a configuration, and creates it if there is none. An existing one must have
/// the same configuration, which `found` takes from the reply to `inspect`. `None` opens an existing resource
/// as it is.
///
/// # Errors
/// [`ResourceError::OtherConfiguration`]; [`ResourceError::NotConfigured`]; otherwise as [`Handle::open`].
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
    let opening = Handle::open(session, path, configuration, sharing);
    let wanted = configuration.clone();
    async move {
        let Some(wanted) = wanted else {
            return opening.await.map_err(|error| match error {
                ResourceError::BadConfiguration(path) => ResourceError::NotConfigured(path),
                other => other,
            });
        };
        let handle: Handle<S> = opening.await?;
        let present = found(&handle.query(&inspect, Consistency::Linearizable).await?.1);
        if present == wanted {
            handle.check_again(move |handle| {
                let present = handle.query(&inspect, Consistency::Linearizable);
                let wanted = wanted.clone();
                Box::pin(async move { Ok(found(&present.await?.1) == wanted) })
            });
            return Ok(handle);
        }
        let path = handle.path().into();
        let wanted = brief(wanted);
        let found = brief(present);
        Err(ResourceError::OtherConfiguration { path, wanted, found })
    }
}
