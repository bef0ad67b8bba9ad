//! Implements a custom transport and runs a cluster over Unix sockets. Addresses are file paths, and each
//! frame is prefixed with its length.
//!
//! Run it with `cargo run --example unix_transport`.

use std::os::unix::fs::FileTypeExt;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use async_trait::async_trait;
use atomix::{Atomix, Replica};
use atomix_transport::{Connection, FrameReceiver, FrameSender, Listener, Transport, TransportError};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};

/// The maximum size of a frame, which matches the default of [`Transport::frame_bytes`].
const MAX_FRAME_BYTES: usize = 4 << 20;
const HEADER_BYTES: usize = size_of::<u32>();

struct UnixTransport;

#[async_trait]
impl Transport for UnixTransport {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        match UnixStream::connect(address).await {
            Ok(stream) => Ok(connection(stream, address)),
            Err(error) => {
                Err(TransportError::Unreachable { address: address.into(), reason: error.to_string() })
            }
        }
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        match Socket::bind(address) {
            Ok(socket) => Ok(Box::new(socket)),
            Err(error) => {
                Err(TransportError::CannotListen { address: address.into(), reason: error.to_string() })
            }
        }
    }

    /// Lets the servers run on their own threads, where the application can't delay their heartbeats.
    fn suits_any_runtime(&self) -> bool {
        true
    }
}

struct Socket {
    listener: UnixListener,
    path: String,
    _lock: fs::File,
}

impl Socket {
    /// Listens on `path`, replacing any socket file that a previous process left behind. A file lock is
    /// released when its process exits, so holding the lock proves that the old socket is no longer in use.
    fn bind(path: &str) -> io::Result<Self> {
        let lock = fs::File::options().append(true).create(true).open(format!("{path}.lock"))?;
        lock.try_lock().map_err(|error| io::Error::other(format!("the address may be in use: {error}")))?;
        if fs::metadata(path).is_ok_and(|file| file.file_type().is_socket()) {
            fs::remove_file(path)?;
        }
        Ok(Socket { listener: UnixListener::bind(path)?, path: path.into(), _lock: lock })
    }
}

#[async_trait]
impl Listener for Socket {
    async fn accept(&mut self) -> Result<Connection, TransportError> {
        loop {
            match self.listener.accept().await {
                Ok((stream, _)) => return Ok(connection(stream, "a local process")),
                // Returning an error would close the listener permanently. Retry instead, because a problem
                // such as running out of file descriptors is temporary.
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    }

    fn address(&self) -> String {
        self.path.clone()
    }
}

fn connection(stream: UnixStream, remote: &str) -> Connection {
    let (reader, writer) = stream.into_split();
    let receiver = Box::new(Receiver { reader, buffer: BytesMut::new() });
    Connection { peer: None, remote: remote.into(), sender: Box::new(Sender(writer)), receiver }
}

struct Sender(OwnedWriteHalf);

#[async_trait]
impl FrameSender for Sender {
    async fn send(&mut self, frames: &mut Vec<Bytes>) -> Result<(), TransportError> {
        let mut batch = BytesMut::new();
        for frame in frames.drain(..) {
            batch.put_u32(checked(frame.len())? as u32);
            batch.put(frame);
        }
        self.0.write_all(&batch).await.map_err(lost)
    }
}

struct Receiver {
    reader: OwnedReadHalf,
    /// Holds a partially received frame between calls, which makes `receive` cancel safe.
    buffer: BytesMut,
}

impl Receiver {
    fn take_frame(&mut self) -> Result<Option<Bytes>, TransportError> {
        let Some(header) = self.buffer.first_chunk() else { return Ok(None) };
        let length = checked(u32::from_be_bytes(*header) as usize)?;
        if self.buffer.len() < HEADER_BYTES + length {
            return Ok(None);
        }
        // Copy the frame, because the server may hold on to it for a long time, and a slice would keep the
        // whole buffer alive.
        let frame = Bytes::copy_from_slice(&self.buffer[HEADER_BYTES..][..length]);
        self.buffer.advance(HEADER_BYTES + length);
        Ok(Some(frame))
    }
}

#[async_trait]
impl FrameReceiver for Receiver {
    async fn receive(&mut self, frames: &mut Vec<Bytes>) -> Result<bool, TransportError> {
        loop {
            if let Some(first) = self.take_frame()? {
                frames.push(first);
                // An invalid frame remains in the buffer, so the next call reports the error.
                while let Ok(Some(frame)) = self.take_frame() {
                    frames.push(frame);
                }
                return Ok(true);
            }
            self.buffer.reserve(16 << 10);
            match self.reader.read_buf(&mut self.buffer).await.map_err(lost)? {
                0 if self.buffer.is_empty() => return Ok(false),
                0 => return Err(lost(io::ErrorKind::UnexpectedEof.into())),
                _ => {}
            }
        }
    }
}

fn checked(length: usize) -> Result<usize, TransportError> {
    if length > MAX_FRAME_BYTES {
        return Err(TransportError::BadFrame(format!(
            "{length} bytes exceed the limit of {MAX_FRAME_BYTES}"
        )));
    }
    Ok(length)
}

fn lost(error: io::Error) -> TransportError {
    TransportError::Lost(error.to_string())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let sockets = [1, 2, 3].map(|number| format!("{}/{number}.sock", folder.path().display()));
    let mut replicas = Vec::new();
    for socket in &sockets {
        let builder =
            Replica::builder(socket.as_str()).cluster_name("example").transport(Arc::new(UnixTransport));
        replicas.push(builder.data_dir(format!("{socket}.data")).start(&sockets).await?);
        println!("a server listens at {socket}");
    }
    replicas[0].atomix().long("/visits").await?.increment_and_get().await?;

    let client = Atomix::builder().transport(Arc::new(UnixTransport)).connect(&sockets).await?;
    assert_eq!(client.long("/visits").await?.get().await?, 1);
    println!("a client has read what the first replica wrote");

    client.close().await?;
    for replica in replicas {
        replica.shutdown().await?;
    }
    Ok(())
}

#[test]
fn runs() -> anyhow::Result<()> {
    main()
}

#[tokio::test]
async fn conforms() -> io::Result<()> {
    let folder = tempfile::tempdir()?;
    let [address, unused] = ["a.sock", "b.sock"].map(|name| format!("{}/{name}", folder.path().display()));
    atomix_testkit::conformance::transport::suite(Arc::new(UnixTransport), &address, &unused).await;
    Ok(())
}
