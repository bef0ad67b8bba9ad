//! A resource that is being opened.

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use atomix_protocol::LocalTime;
use atomix_protocol::codec;
use atomix_protocol::envelope::{Envelope, OpenReply, OpenResource, Sharing};
use atomix_session::{Completion, NotDone, Outcome, Session, SessionError, Sessions};
use bytes::Bytes;

use crate::error::ResourceError;
use crate::handle::Handle;
use crate::operation::Operations;
use crate::path::full_path;
use crate::place::{Again, Opened, Place, Reopened};
use crate::resource::{Resource, encoding_of};

/// How long a client retries to open a resource whose kind has no level yet. After a cluster has formed
/// or was upgraded, it takes a moment to commit the levels of its kinds.
const LEVEL_PATIENCE: Duration = Duration::from_secs(2);
/// Pause between two attempts.
const LEVEL_PAUSE: Duration = Duration::from_millis(20);

/// A resource that is being opened. Await it to get the handle.
#[must_use = "the resource is being opened, but only awaiting this returns the handle"]
pub struct Opening<R> {
    /// The client, if it recovers.
    client: Option<Arc<Sessions>>,
    session: Arc<dyn Session>,
    path: Arc<str>,
    encoded: Bytes,
    stage: Stage,
    again_until: LocalTime,
    state: PhantomData<fn() -> R>,
}

/// The state of an [`Opening`].
enum Stage {
    /// The configuration could not be encoded.
    Unencodable,
    Asked(Completion),
    /// The kind has no level yet. After this pause, the client sends its request again.
    Pausing(Pin<Box<dyn Future<Output = ()> + Send>>),
}

impl<R: Resource> Opening<R> {
    pub(crate) fn new(
        session: &Arc<dyn Session>,
        path: &str,
        configuration: &R::Configuration,
        sharing: Sharing,
    ) -> Self {
        let (client, path) = (session.client(), full_path(path));
        let session = client.as_ref().map_or_else(|| session.clone(), |client| client.present());
        let encoded = encoding_of::<R>().encode(configuration).ok().map(|configuration| {
            let (path, kind) = (path.to_string(), R::KIND.into());
            Envelope::Open(OpenResource { path, kind, configuration, sharing }).encode()
        });
        Opening {
            path: path.as_ref().into(),
            stage: match &encoded {
                Some(encoded) => {
                    Stage::Asked(session.submit(encoded.clone(), &mut |_| ()).of(client.clone()))
                }
                None => Stage::Unencodable,
            },
            encoded: encoded.unwrap_or_default(),
            again_until: session.now() + LEVEL_PATIENCE,
            client,
            session,
            state: PhantomData,
        }
    }

    /// Disables retries. By default, the client retries for 2 seconds while the kind is not known to all
    /// servers.
    pub fn once(mut self) -> Self {
        self.again_until = self.session.now();
        self
    }

    /// Polls for the reply. Sends the request again while the kind has no level.
    fn poll_reply(&mut self, cx: &mut Context<'_>) -> Poll<Result<Outcome, ResourceError>> {
        loop {
            self.stage = match &mut self.stage {
                Stage::Unencodable => return Poll::Ready(Err(ResourceError::Unencodable)),
                Stage::Asked(completion) => match ready!(Pin::new(completion).poll(cx)) {
                    Err(SessionError::NotDone(NotDone::UnknownKind)) => {
                        let at = self.session.now() + LEVEL_PAUSE;
                        if at >= self.again_until {
                            return Poll::Ready(Err(ResourceError::UnknownKind(R::KIND)));
                        }
                        let session = self.session.clone();
                        Stage::Pausing(Box::pin(async move { session.sleep_until(at).await }))
                    }
                    ended => return Poll::Ready(ended.map_err(ResourceError::from)),
                },
                Stage::Pausing(pause) => {
                    ready!(pause.as_mut().poll(cx));
                    let asked = self.session.submit(self.encoded.clone(), &mut |_| ());
                    Stage::Asked(asked.of(self.client.clone()))
                }
            };
        }
    }
}

impl<R: Resource> Future for Opening<R> {
    type Output = Result<Handle<R>, ResourceError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = ready!(self.poll_reply(cx))?;
        let path = || self.path.to_string();
        Poll::Ready(match codec::from_bytes::<OpenReply>(&outcome.body) {
            Ok(OpenReply::Opened { instance, resource }) => {
                let place = Place::new(self.session.clone(), (instance, resource), R::Operations::CLOSE);
                let opened = match &self.client {
                    None => Opened::Once(place),
                    Some(client) => {
                        let (path, close) = (self.path.clone(), R::Operations::CLOSE);
                        let (open, is_removed_unused) = (self.encoded.clone(), R::IS_REMOVED_UNUSED);
                        let is_as_configured = OnceLock::new();
                        let again = Again { path, open, close, is_removed_unused, is_as_configured };
                        match Reopened::new(client.clone(), place, again) {
                            Some(reopened) => Opened::Again(reopened),
                            // The session has ended meanwhile, and another one has followed.
                            None => return Poll::Ready(Err(ResourceError::NotDone(NotDone::Recovering))),
                        }
                    }
                };
                Ok(Handle::new(opened, self.client.clone(), self.path.clone()))
            }
            Ok(OpenReply::WrongKind(found)) => {
                Err(ResourceError::WrongKind { path: path(), wanted: R::KIND, found })
            }
            Ok(OpenReply::UnknownKind) => Err(ResourceError::UnknownKind(R::KIND)),
            Ok(OpenReply::BadPath) => Err(ResourceError::BadPath(path())),
            Ok(OpenReply::BadConfiguration) => Err(ResourceError::BadConfiguration(path())),
            Err(_) => Err(ResourceError::Undecodable),
        })
    }
}

impl<R: Resource> fmt::Debug for Opening<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Opening").field("kind", &R::KIND).field("path", &self.path).finish_non_exhaustive()
    }
}
