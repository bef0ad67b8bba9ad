//! Reports the server's state to systemd, for units with `Type=notify`.

use std::convert::Infallible;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{env, future, io};

use atomix::{MemberKind, Replica, Status};
use sd_notify::NotifyState;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::warn;

/// The environment variable that contains the address of systemd's notification socket.
pub(crate) const SOCKET: &str = "NOTIFY_SOCKET";

/// This module's log target, which operators use in log filters.
const LOG_TARGET: &str = "atomix_cli::serve";
/// The minimum interval between status checks. Without it, we would wake up for every write, because each one
/// changes the status.
const PAUSE: Duration = Duration::from_millis(100);
/// The maximum interval between two extensions of systemd's start timeout. Extending it only when the status
/// changes isn't enough, because the status may not change during a snapshot transfer.
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// How much more startup time a server requests while it is loading its data or catching up, in
/// microseconds.
///
/// If systemd restarted the server instead, that work would start over. The last extension must also cover
/// the wait for other servers that load more slowly.
const EXTENSION_MICROS: u32 = 300_000_000;
/// How long shutdown can be delayed if systemd isn't reading its socket.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Keeps extending systemd's start timeout until the returned sender is dropped. The extensions are sent from
/// another thread, because opening the storage may block this one.
pub(crate) fn extend_start() -> mpsc::Sender<()> {
    let (guard, dropped) = mpsc::channel();
    if env::var_os(SOCKET).is_some() {
        spawn_blocking(move || {
            while dropped.recv_timeout(MAX_PAUSE) == Err(RecvTimeoutError::Timeout) {
                let status = NotifyState::Status("not ready: reading the data directory");
                // Ignore errors here, because `report` warns if the socket doesn't work.
                let _ = sd_notify::notify(&[NotifyState::ExtendTimeoutUsec(EXTENSION_MICROS), status]);
            }
        });
    }
    guard
}

/// Keeps the status line in `systemctl status` up to date, and sends `READY=1` once the server is ready. As a
/// result, `systemctl restart` only returns when it is safe to stop the next server.
pub(crate) async fn report(replica: &Replica, has_fixed_role: bool) -> Infallible {
    if env::var_os(SOCKET).is_some()
        && let Err(error) = follow(replica, has_fixed_role).await
    {
        warn!(target: LOG_TARGET, "can't report the server's state to systemd: {error}; check {SOCKET}");
    }
    future::pending().await
}

/// Tells systemd that the server is shutting down.
pub(crate) async fn report_stop() {
    if env::var_os(SOCKET).is_some() {
        // A failure is harmless, because systemd also notices when the process exits.
        let _ = timeout(STOP_TIMEOUT, send(Some(NotifyState::Stopping), "stopping".into())).await;
    }
}

async fn follow(replica: &Replica, has_fixed_role: bool) -> io::Result<()> {
    let mut statuses = replica.statuses();
    let mut reported = (String::new(), false);
    loop {
        let status = statuses.borrow_and_update().clone();
        // A reserve member with a fixed role is never ready, because it doesn't learn who the leader is. It
        // has neither a vote nor data, so its start is complete as soon as it is a member.
        let is_reserve = has_fixed_role && is_reserve(&status);
        let has_started = is_ready_or_only_full(&status) || is_reserve;
        let line = if is_reserve { "running as a reserve member".into() } else { line(&status) };
        if needs_more_time(&status) {
            send(Some(NotifyState::ExtendTimeoutUsec(EXTENSION_MICROS)), line.clone()).await?;
        }
        if (&line, has_started) != (&reported.0, reported.1) {
            // Sending `READY=1` again is harmless, because systemd ignores it.
            send(has_started.then_some(NotifyState::Ready), line.clone()).await?;
            reported = (line, has_started);
        }
        sleep(PAUSE).await;
        if let Ok(Err(_)) = timeout(MAX_PAUSE, statuses.changed()).await {
            return Ok(());
        }
    }
}

fn is_reserve(status: &Status) -> bool {
    let own = status.members.iter().find(|member| Some(member.id) == status.server);
    let is_running = !["removed", "failed", "stopped"].contains(&&*status.role);
    let awaits_promotion = status.notice.contains(Status::NO_VOTE_YET);
    own.is_some_and(|own| own.kind == MemberKind::Reserve) && is_running && !awaits_promotion
}

/// A full disk doesn't hold up the start, because it may stay full until an operator acts. Meanwhile, the
/// server serves the clients that can free space.
fn is_ready_or_only_full(status: &Status) -> bool {
    Status { full: false, ..status.clone() }.is_ready()
}

/// Returns whether the server is catching up. With a full disk, it might never finish.
fn needs_more_time(status: &Status) -> bool {
    !status.full && status.notice.contains(Status::CATCHING_UP)
}

/// Describes the server's state in a single line, because a newline would start another field of the
/// notification.
fn line(status: &Status) -> String {
    if status.is_ready() {
        format!("ready, {}", status.role)
    } else if status.notice.is_empty() {
        "not ready: no leader is known".into()
    } else {
        format!("not ready: {}", status.notice.replace('\n', " "))
    }
}

/// Sends a notification from another thread, so that a full socket can't block consensus.
async fn send(state: Option<NotifyState<'static>>, line: String) -> io::Result<()> {
    let notify =
        move || sd_notify::notify(&Vec::from_iter(state.into_iter().chain([NotifyState::Status(&line)])));
    spawn_blocking(notify).await?
}

#[cfg(test)]
mod tests {
    use atomix::ServerId;

    use super::*;

    #[test]
    fn a_full_disk_never_extends_the_start() {
        let full = Status { leader: Some(ServerId(1)), full: true, ..Status::default() };
        assert!(is_ready_or_only_full(&full) && !needs_more_time(&full));
        assert!(!is_ready_or_only_full(&Status { leader: None, ..full.clone() }));
        let behind = Status { notice: Status::CATCHING_UP.into(), ..full };
        assert!(!is_ready_or_only_full(&behind) && !needs_more_time(&behind));
        assert!(needs_more_time(&Status { full: false, ..behind }));
    }
}
