//! Performs a connection's TLS handshake.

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

/// The maximum number of handshakes that can load certificates and sign at the same time. Handshakes that are
/// waiting for their callers don't count.
pub(super) const MAX_CONCURRENT: usize = 2;
/// The first byte of a TLS handshake.
const HANDSHAKE_RECORD: u8 = 0x16;
/// The maximum number of encrypted response bytes that are buffered for the socket.
const BUFFERED_BYTES: usize = 16 << 10;

/// Performs the handshake and returns the encrypted stream, or `None` if it fails. A rejected caller receives
/// a TLS alert, or an HTTP error if it sent plain HTTP.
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
        let problem = Problem::malformed("this address only accepts HTTPS: use https:// instead of http://");
        refusal::refuse(&mut socket, &problem).await;
        return None;
    }
    let hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), socket).await.ok()?;
    let turn = context.signing.clone().acquire_owned().await.ok()?;
    let certificates = https.clone();
    let has_http2 = context.has_http2;
    let signed = spawn_blocking(move || {
        // Move the permit into the blocking task, which keeps running even if the connection is closed.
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
            // In TLS 1.3, the caller sends its request before it learns that it was rejected. Drain that
            // request so that a reset doesn't discard the alert.
            refusal::close(&mut socket).await;
            None
        }
    }
}

fn cause_of(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}
