//! Deprecated names from older releases, which are kept so that applications still compile. Current code
//! doesn't use them.
//!
//! 0.1.1 is the last release in which any of them was current.

#![expect(deprecated, reason = "this module defines the deprecated names")]

use std::sync::Arc;

use atomix_protocol::envelope::Sharing;
use atomix_session::Session;

use crate::{CommandContext, CurrentOrLegacy, Handle, PerSession, Resource, ResourceError, ValueWatch};

// A type alias would trigger the deprecation warning, but `use News::Value` works only with a re-export.
#[doc(hidden)]
#[deprecated(note = "use `WatchEvent`")]
pub use crate::WatchEvent as News;

#[doc(hidden)]
#[deprecated(note = "use `ValueWatch`")]
pub type Following<T> = ValueWatch<T>;

#[doc(hidden)]
#[deprecated(note = "use `PerSession`")]
pub type Renewed<T> = PerSession<T>;

#[doc(hidden)]
#[deprecated(note = "use `CurrentOrLegacy`")]
#[derive(Clone, Debug)]
pub enum Replaced<N: Resource, E: Resource> {
    Current(Handle<N>),
    Earlier(Handle<E>),
}

impl<N, E> Replaced<N, E>
where
    N: Resource<Configuration = ()>,
    E: Resource<Configuration = ()>,
{
    /// Opens the resource at `path`, whichever of the two types it has. Use [`CurrentOrLegacy::open`]
    /// instead.
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
        sharing: Sharing,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<N, E> {
        let opening = CurrentOrLegacy::open(session, path, sharing);
        async move {
            Ok(match opening.await? {
                CurrentOrLegacy::Current(handle) => Replaced::Current(handle),
                CurrentOrLegacy::Legacy(handle) => Replaced::Earlier(handle),
            })
        }
    }
}

impl CommandContext<'_> {
    /// Delays the reply to this command until its events are acknowledged.
    ///
    /// The reply is sent once every session that the command publishes to has either acknowledged the events
    /// or ended.
    #[doc(hidden)]
    #[deprecated = "the reply holds back later commands of the client: use `confirm_delivery`, and `Handle::command_delivered`"]
    pub fn hold_reply(&mut self) {
        self.context.entry.hold_reply();
    }
}

#[cfg(test)]
#[expect(dead_code, reason = "cargo-semver-checks can't see the auto traits of this hidden type")]
fn replaced_keeps_its_auto_traits<N: Resource, E: Resource>(
    replaced: Replaced<N, E>,
) -> impl Send + Sync + Unpin {
    replaced
}
