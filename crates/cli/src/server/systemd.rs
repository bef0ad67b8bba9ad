//! Tells systemd the state of the server, for a unit with `Type=notify`.

use std::convert::Infallible;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{env, future, io};

use atomix::{Replica, Status};
use sd_notify::NotifyState;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::warn;

/// The variable in which systemd names its socket.
pub(crate) const SOCKET: &str = "NOTIFY_SOCKET";

/// The name of this module in the log, by which operators filter.
const LOG_TARGET: &str = "atomix_cli::serve";
/// Pause after each look at the status, which changes with every write.
const PAUSE: Duration = Duration::from_millis(100);
/// Maximum time between two extensions of the start timeout. The status may not change during the copy of a snapshot.
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// Further microseconds that a server asks for while it loads or catches up, because a restart would begin that work
/// anew. The last extension must also cover the wait for other servers that load more slowly.
const EXTENSION_MICROS: u32 = 300_000_000;
/// Maximum delay of a stop while systemd does not read its socket.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Extends the start timeout until the result is dropped. Another thread does that, because opening a storage may block.
pub(crate) fn extend_start() -> mpsc::Sender<()> {
    let (guard, dropped) = mpsc::channel();
    if env::var_os(SOCKET).is_some() {
        spawn_blocking(move || {
            while dropped.recv_timeout(MAX_PAUSE) == Err(RecvTimeoutError::Timeout) {
                let status = NotifyState::Status("not ready: reading the data directory");
                // `report` warns of a socket that does not work.
                let _ = sd_notify::notify(&[NotifyState::ExtendTimeoutUsec(EXTENSION_MICROS), status]);
            }
        });
    }
    guard
}

/// Sends `READY=1` when the server is ready in the sense of `/ready`, so that `systemctl restart` returns only
/// when the next server may stop. Also keeps the line of `systemctl status` current.
pub(crate) async fn report(replica: &Replica) -> Infallible {
    if env::var_os(SOCKET).is_some()
        && let Err(error) = follow(replica).await
    {
        warn!(target: LOG_TARGET, "can't report the server's state to systemd: {error}; check {SOCKET}");
    }
    future::pending().await
}

/// Tells systemd that the server has begun to stop.
pub(crate) async fn report_stop() {
    if env::var_os(SOCKET).is_some() {
        // systemd also learns of the stop when the process ends.
        let _ = timeout(STOP_TIMEOUT, send(Some(NotifyState::Stopping), "stopping".into())).await;
    }
}

async fn follow(replica: &Replica) -> io::Result<()> {
    let mut statuses = replica.statuses();
    let mut reported = String::new();
    loop {
        let (is_ready, is_catching_up, line) = {
            let status = statuses.borrow_and_update();
            (status.is_ready(), status.notice.contains(Status::CATCHING_UP), line(&status))
        };
        if is_catching_up {
            send(Some(NotifyState::ExtendTimeoutUsec(EXTENSION_MICROS)), line.clone()).await?;
        }
        if line != reported {
            // systemd ignores a further `READY=1`.
            send(is_ready.then_some(NotifyState::Ready), line.clone()).await?;
            reported = line;
        }
        sleep(PAUSE).await;
        if let Ok(Err(_)) = timeout(MAX_PAUSE, statuses.changed()).await {
            return Ok(());
        }
    }
}

/// Describes the server in one line. A line break would begin another field of the message.
fn line(status: &Status) -> String {
    if status.is_ready() {
        format!("ready, {}", status.role)
    } else if status.notice.is_empty() {
        "not ready: no leader is known".into()
    } else {
        format!("not ready: {}", status.notice.replace('\n', " "))
    }
}

/// Sends from another thread, because a full socket must not block consensus.
async fn send(state: Option<NotifyState<'static>>, line: String) -> io::Result<()> {
    let notify =
        move || sd_notify::notify(&Vec::from_iter(state.into_iter().chain([NotifyState::Status(&line)])));
    spawn_blocking(notify).await?
}
