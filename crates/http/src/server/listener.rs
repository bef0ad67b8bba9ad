//! Accepts connections, and closes them when the server stops.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::activity::Activity;
use super::meters::Limit;
use super::{Context, connection};

/// The size of the kernel's accept queue. It is large because all callers reconnect together after a restart.
const BACKLOG: i32 = 4_096;
/// How long to wait after `accept` fails, for example because no file descriptor is free.
const PAUSE: Duration = Duration::from_millis(100);
/// The minimum time between two warnings about `accept` failures.
const WARNING_PAUSE: Duration = Duration::from_secs(10);
/// How long a connection can be idle before the kernel sends TCP keep-alive probes.
const KEEP_ALIVE: Duration = Duration::from_secs(30);
/// A socket stops accepting writes when it has this many unsent bytes. Bytes in flight don't count, so this
/// doesn't limit throughput.
#[cfg(any(target_os = "linux", target_os = "android"))]
const UNSENT_BYTES: u32 = 16 << 10;

pub(super) fn prepare(listener: std::net::TcpListener) -> io::Result<TcpListener> {
    listener.set_nonblocking(true)?;
    SockRef::from(&listener).listen(BACKLOG)?;
    TcpListener::from_std(listener)
}

/// Accepts connections until the server stops, and then waits up to `stop_time` for them to finish.
pub(super) async fn serve(listener: TcpListener, context: Arc<Context>) {
    let permits = Arc::new(Semaphore::new(context.connections.max_connections));
    let mut is_stopping = context.is_stopping.clone();
    let mut connections = JoinSet::new();
    let accepting = async {
        let mut warned = None;
        loop {
            let (socket, address) = accept(&listener, &context, &mut warned).await;
            while connections.try_join_next().is_some() {}
            if let Some(permit) = acquire_permit(&permits, &context).await {
                connections.spawn(connection::serve(socket, address, Activity::new(context.clone(), permit)));
            }
        }
    };
    tokio::select! {
        _ = is_stopping.wait_for(|is_stopping| *is_stopping) => {}
        () = accepting => {}
    }
    drop(listener);
    let finishing = async { while connections.join_next().await.is_some() {} };
    if timeout(context.limits.stop_time, finishing).await.is_err() {
        warn!(
            connections = connections.len(),
            "the HTTP server is closing connections whose responses didn't finish within the shutdown \
             timeout"
        );
        connections.shutdown().await;
    }
}

async fn accept(
    listener: &TcpListener,
    context: &Context,
    warned: &mut Option<Instant>,
) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok((socket, address)) => {
                // The socket still works without these options, so ignore errors.
                _ = tune(&socket);
                return (socket, address);
            }
            // The caller already disconnected.
            Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
            Err(error) => {
                if warned.is_none_or(|at| at.elapsed() >= WARNING_PAUSE) {
                    *warned = Some(Instant::now());
                    warn!(%error, "can't accept HTTP connections; if this continues, raise the open file limit \
                        (`ulimit -n`)");
                }
                context.connections.evict_oldest();
                sleep(PAUSE).await;
            }
        }
    }
}

fn tune(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let socket = SockRef::from(socket);
    #[cfg(any(target_os = "linux", target_os = "android"))]
    socket.set_tcp_notsent_lowat(UNSENT_BYTES)?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEP_ALIVE).with_interval(KEEP_ALIVE / 3))
}

/// Acquires the permit for a new connection. If none is free, evicts a connection that has no request.
async fn acquire_permit(permits: &Arc<Semaphore>, context: &Context) -> Option<OwnedSemaphorePermit> {
    if let Ok(free) = permits.clone().try_acquire_owned() {
        return Some(free);
    }
    context.meters.refused(Limit::Connections);
    // The request limit is lower than the connection limit, so some connection has no request and can be
    // evicted. The wait for its permit is therefore short.
    context.connections.evict_oldest();
    permits.clone().acquire_owned().await.ok()
}
