//! Opens and closes the session in which a command runs.

use std::pin::pin;
use std::sync::Once;
use std::time::Duration;

use atomix::resource::ResourceHandle;
use atomix::{Atomix, AtomixBuilder, SessionEnd};
use futures_util::future::{FutureExt as _, LocalBoxFuture};

use crate::args::{At, Cluster};
use crate::exit::{Failure, Result, denial};
use crate::output::stderr;
use crate::signals;

/// The default session timeout. If the request to close a session doesn't reach the cluster, the session
/// expires after this time.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which commands poll for a condition.
pub(crate) const POLL: Duration = Duration::from_millis(5);
/// How long to spend closing a session when the command is in a hurry, for example because the session has
/// probably expired already or the process was told to stop.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// A log filter for the messages that explain a failed TLS handshake or report that the client lost contact
/// with the cluster.
pub(crate) const CONNECTION_WARNINGS: &str = "atomix_transport_tls=warn,atomix_client::outage=info";

impl At {
    /// Opens the resource, creating it if necessary, and calls `run` with its handle.
    pub(crate) async fn open<H: ResourceHandle, T>(
        &self,
        run: impl AsyncFnOnce(H) -> Result<T>,
    ) -> Result<T> {
        with(&self.cluster, async |atomix| run(atomix.get(&self.path).await?).await).await
    }

    /// Opens the resource and calls `command` with its handle. If the resource doesn't exist, returns
    /// `T::default()` instead, so that read-only commands don't create it.
    pub(crate) async fn find<H: ResourceHandle, T: Default>(
        &self,
        command: impl AsyncFnOnce(H) -> Result<T>,
    ) -> Result<T> {
        with(&self.cluster, async |atomix| match atomix.exists(&self.path).await? {
            Some(_) => command(atomix.get(&self.path).await?).await,
            None => Ok(T::default()),
        })
        .await
    }
}

/// Connects, runs a command, and closes the session.
pub(crate) async fn with<T>(cluster: &Cluster, command: impl AsyncFnOnce(&Atomix) -> Result<T>) -> Result<T> {
    with_settings(cluster, std::convert::identity, command).await
}

/// Like [`with`], but enables session recovery if `recovers` is set. See [`connect`].
pub(crate) async fn with_client<T>(
    cluster: &Cluster,
    recovers: bool,
    command: impl AsyncFnOnce(&Atomix) -> Result<T>,
) -> Result<T> {
    with_settings(cluster, |builder| if recovers { builder.recover() } else { builder }, command).await
}

/// Like [`with`], but lets `adjust` change the client's settings first.
pub(crate) async fn with_settings<T>(
    cluster: &Cluster,
    adjust: impl Fn(AtomixBuilder) -> AtomixBuilder,
    command: impl AsyncFnOnce(&Atomix) -> Result<T>,
) -> Result<T> {
    let mut value = None;
    let keep = &mut value;
    let command = move |atomix: Atomix| {
        async move { command(&atomix).await.map(|value| *keep = Some(value)) }.boxed_local()
    };
    run(cluster, &adjust, Box::new(command)).await?;
    Ok(value.expect("a command that succeeds has a value"))
}

/// A type-erased command.
type Command<'a> = Box<dyn FnOnce(Atomix) -> LocalBoxFuture<'a, Result<()>> + 'a>;

/// The body of [`with_settings`]. It isn't generic, so that it is only compiled once.
async fn run(
    cluster: &Cluster,
    adjust: &dyn Fn(AtomixBuilder) -> AtomixBuilder,
    command: Command<'_>,
) -> Result<()> {
    let mut parent_ended = pin!(signals::parent_ended(cluster.exit_with_stdin));
    let settings = adjust(builder(cluster, TIMEOUT)?);
    let atomix = tokio::select! {
        connected = connect_with(settings, cluster) => connected?,
        failure = &mut parent_ended => return Err(failure),
    };
    let (result, limit) = tokio::select! {
        result = command(atomix.clone()) => (explained(&atomix, result), cluster.timeout),
        failure = &mut parent_ended => (Err(failure), CLOSE_TIMEOUT),
    };
    close(&atomix, limit).await;
    result
}

/// Adds context to an error message. The context says which permission the client is missing, if any. It also
/// says why the session ended, if that was due to a restore, an access denial, an operator or an ignored
/// revocation.
pub(crate) fn explained<T>(atomix: &Atomix, result: Result<T>) -> Result<T> {
    result.map_err(|failure| {
        match (atomix.session_end(), atomix.missing_right().map(denial::for_whole_command)) {
            (Some(end @ SessionEnd::Denied), Some(missing)) => Failure::new(
                failure.exit,
                format!("{end}; {}; the most recent rejection was: {missing}", failure.message),
            ),
            (
                Some(
                    end @ (SessionEnd::Restored
                    | SessionEnd::Denied
                    | SessionEnd::EndedByOperator
                    | SessionEnd::RevocationIgnored),
                ),
                _,
            ) => Failure::new(failure.exit, format!("{end}; {}", failure.message)),
            (_, Some(missing)) => denial::naming(&missing, failure),
            _ => failure,
        }
    })
}

/// Connects to a cluster. If `recovers` is set, the client opens a new session whenever it loses the current
/// one.
pub(crate) async fn connect(cluster: &Cluster, session_timeout: Duration, recovers: bool) -> Result<Atomix> {
    let builder = builder(cluster, session_timeout)?;
    connect_with(if recovers { builder.recover() } else { builder }, cluster).await
}

/// Returns a client builder that is configured from the command-line options. The client ends with its
/// session, because most commands report a lost session and exit.
pub(crate) fn builder(cluster: &Cluster, session_timeout: Duration) -> Result<AtomixBuilder> {
    Ok(Atomix::builder()
        .end_with_session()
        .transport(cluster.identity.transport()?)
        .connect_timeout(cluster.timeout)
        .operation_timeout(cluster.timeout)
        .label(cluster.label.as_deref().unwrap_or_default().to_string_lossy())
        .session_timeout(session_timeout))
}

pub(crate) async fn connect_with(builder: AtomixBuilder, cluster: &Cluster) -> Result<Atomix> {
    let builder = super::sizes::allow_input(builder, cluster).await?;
    let atomix =
        builder.connect(cluster.cluster.iter().map(String::as_str)).await.map_err(denial::of_any_client)?;
    // Let a running command report that it lost contact with the cluster or that its certificate expired.
    print_warnings(CONNECTION_WARNINGS);
    Ok(atomix)
}

/// Starts printing the log messages that match `filter` to standard error. Only the first call has an effect.
pub(crate) fn print_warnings(filter: &str) {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| stderr::Writer);
        // This fails harmlessly if an application that embeds the command line already installed a
        // subscriber.
        let _ = log.with_ansi(false).try_init();
    });
}

/// Closes a session, waiting at most `within`. Errors are ignored because they don't affect the command's
/// outcome: the session simply expires after its timeout.
pub(crate) async fn close(atomix: &Atomix, within: Duration) {
    let _ = tokio::time::timeout(within, atomix.close()).await;
}
