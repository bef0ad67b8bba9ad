//! Races connection attempts to several addresses, so that an unresponsive address doesn't block the others.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

/// How long an attempt runs before the next one starts. A client's initial connection timeout is 250 ms,
/// which is enough to try three addresses.
const HEAD_START: Duration = Duration::from_millis(100);

/// Returns the first connection that succeeds, or the last error if all attempts fail.
///
/// The attempts start in order, each after `HEAD_START` or as soon as another one fails. Earlier attempts
/// keep running when later ones start.
pub(crate) async fn first<T, F>(
    addresses: &[SocketAddr],
    mut connect: impl FnMut(SocketAddr) -> F,
) -> io::Result<T>
where
    T: Send + 'static,
    F: Future<Output = io::Result<T>> + Send + 'static,
{
    let mut attempts = JoinSet::new();
    let mut last_error = io::Error::other("the host name doesn't resolve to any address");
    let mut waiting = addresses.iter();
    loop {
        let ended = match waiting.next() {
            Some(address) => {
                attempts.spawn(connect(*address));
                let Ok(ended) = timeout(HEAD_START, attempts.join_next()).await else { continue };
                ended
            }
            None => attempts.join_next().await,
        };
        match ended {
            Some(Ok(Ok(connection))) => return Ok(connection),
            Some(Ok(Err(error))) => last_error = error,
            Some(Err(aborted)) => last_error = io::Error::other(aborted),
            None => return Err(last_error),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::sleep;

    use super::*;

    const SILENT: u16 = 1;
    const REFUSES: u16 = 2;
    const SLOW: u16 = 3;
    const LIVES: u16 = 4;

    async fn winner(ports: &[u16]) -> Option<u16> {
        let addresses = Vec::from_iter(ports.iter().map(|port| SocketAddr::from(([127, 0, 0, 1], *port))));
        let connect = |address: SocketAddr| async move {
            match address.port() {
                SILENT => pending().await,
                REFUSES => return Err(io::ErrorKind::ConnectionRefused.into()),
                SLOW => sleep(HEAD_START * 10).await,
                _ => {}
            }
            Ok(address.port())
        };
        first(&addresses, connect).await.ok()
    }

    #[tokio::test(start_paused = true)]
    async fn dead_addresses_do_not_hide_one_that_lives() {
        assert_eq!(winner(&[SILENT, LIVES]).await, Some(LIVES));
        assert_eq!(winner(&[SILENT, REFUSES, SILENT, LIVES]).await, Some(LIVES));
        assert_eq!(winner(&[SLOW, REFUSES, SILENT]).await, Some(SLOW));
        assert_eq!(winner(&[REFUSES, REFUSES]).await, None);
        assert_eq!(winner(&[]).await, None);
    }
}
