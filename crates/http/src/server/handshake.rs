//! The TLS handshake of a connection.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use atomix::tls::rustls;
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::{Context, Https, refusal};
use crate::problem::Problem;

/// Maximum number of handshakes that read files and sign at one time. A handshake that waits for its caller takes no turn.
pub(super) const MAX_CONCURRENT: usize = 2;
/// First byte of a TLS handshake.
const HANDSHAKE_RECORD: u8 = 0x16;
/// Maximum bytes of a response that wait for the socket after their encryption.
const BUFFERED_BYTES: usize = 16 << 10;

/// Returns the encrypted stream. A failure concerns only the caller, which has got an alert or a refusal.
pub(super) async fn accept(
    mut socket: TcpStream,
    address: SocketAddr,
    https: &Https,
    context: &Context,
) -> Option<TlsStream<TcpStream>> {
    let mut first = [0];
    if socket.peek(&mut first).await.ok()? == 0 {
        return None;
    }
    if first != [HANDSHAKE_RECORD] {
        let problem =
            Problem::malformed("this address only accepts HTTPS: write https:// instead of http://");
        refusal::refuse(&mut socket, &problem).await;
        return None;
    }
    let hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), socket).await.ok()?;
    let turn = context.signing.clone().acquire_owned().await.ok()?;
    let certificates = https.clone();
    let has_http2 = context.has_http2;
    let signed = spawn_blocking(move || {
        // The thread goes on if the connection is closed, so it keeps the turn.
        let _turn = turn;
        let mut config = certificates.server_config().ok()?;
        if has_http2 {
            Arc::make_mut(&mut config).alpn_protocols.insert(0, b"h2".into());
        }
        Some(hello.into_stream_with(config, |tls| tls.set_buffer_limit(Some(BUFFERED_BYTES))))
    });
    let finishing = signed.await.ok()??;
    match finishing.into_fallible().await {
        Ok(stream) => Some(stream),
        Err((error, mut socket)) => {
            if let Some(cause) = cause_of(&error) {
                https.note_failure(&address.to_string(), cause);
            }
            // In TLS 1.3 the caller sends its request before it learns of the refusal.
            refusal::close(&mut socket).await;
            None
        }
    }
}

fn cause_of(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}
