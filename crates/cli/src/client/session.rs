//! Session of one command.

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

/// Default session timeout. If the close of the session does not reach the cluster, the session ends after
/// this time.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// Time between two checks of an awaited condition.
pub(crate) const POLL: Duration = Duration::from_millis(5);
/// Time to close a session that has probably ended already, or whose process was told to stop.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Filter for the log lines that say why a TLS handshake has failed, and that the client is cut off.
pub(crate) const CONNECTION_WARNINGS: &str = "atomix_transport_tls=warn,atomix_client::outage=info";

impl At {
    /// Opens the resource, and creates it if there is none. Then runs a command.
    pub(crate) async fn open<H: ResourceHandle, T>(
        &self,
        run: impl AsyncFnOnce(H) -> Result<T>,
    ) -> Result<T> {
        with(&self.cluster, async |atomix| run(atomix.get(&self.path).await?).await).await
    }

    /// Opens the resource, and runs a command. If there is no resource, returns the default: a command that
    /// only reads creates none.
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

/// As [`with`], over a client that may recover: see [`connect`].
pub(crate) async fn with_client<T>(
    cluster: &Cluster,
    recovers: bool,
    command: impl AsyncFnOnce(&Atomix) -> Result<T>,
) -> Result<T> {
    with_settings(cluster, |builder| if recovers { builder.recover() } else { builder }, command).await
}

/// As [`with`], over a client whose settings `adjust` has changed.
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

/// A command of any type.
type Command<'a> = Box<dyn FnOnce(Atomix) -> LocalBoxFuture<'a, Result<()>> + 'a>;

/// The body of [`with_settings`]. It has no type parameter, so that it is compiled once.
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

/// Adds to a failure that a restore, a denial or an operator has ended the session. Names
/// the right that the client lacks.
pub(crate) fn explained<T>(atomix: &Atomix, result: Result<T>) -> Result<T> {
    result.map_err(|failure| match (atomix.session_end(), atomix.missing_right()) {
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
    })
}

/// Connects to a cluster. A client that recovers opens a new session when its session has ended.
pub(crate) async fn connect(cluster: &Cluster, session_timeout: Duration, recovers: bool) -> Result<Atomix> {
    let builder = builder(cluster, session_timeout)?;
    connect_with(if recovers { builder.recover() } else { builder }, cluster).await
}

/// Returns the settings of a command's client.
pub(crate) fn builder(cluster: &Cluster, session_timeout: Duration) -> Result<AtomixBuilder> {
    Ok(Atomix::builder()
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
    // Otherwise a running command would not report that it is cut off, or that its certificate has expired.
    print_warnings(CONNECTION_WARNINGS);
    Ok(atomix)
}

/// Prints the log lines that a filter selects. Only the first call has an effect.
pub(crate) fn print_warnings(filter: &str) {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| stderr::Writer);
        // A program that embeds the command line may have its own log.
        let _ = log.with_ansi(false).try_init();
    });
}

/// Closes a session. A failure changes no outcome: the session then ends by its timeout.
pub(crate) async fn close(atomix: &Atomix, within: Duration) {
    let _ = tokio::time::timeout(within, atomix.close()).await;
}
