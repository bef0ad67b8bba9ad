//! Runs three NATS servers whose JetStream syncs every write, and provides a minimal client for them.

use std::collections::HashMap;
use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use harness::task::{Context as _, Result};
use parking_lot::Mutex;
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::peers::cluster::{folder_on_disk, free_port};
use crate::peers::system::address;

/// A running cluster. Dropping it kills the processes and removes their files.
pub(super) struct Nats {
    /// Each server's port for clients. A server's name is its position in this list.
    pub(super) ports: Vec<u16>,
    pub(super) processes: Vec<Child>,
    _folder: TempDir,
}

impl Nats {
    /// Starts `program` three times with its files below `data`, and waits until all accept connections.
    ///
    /// A version before 2.10 can't sync every write. It rejects the configuration, and so is never measured.
    pub(super) async fn start(program: &Path, data: &Path) -> Result<Self> {
        let folder = folder_on_disk(data)?;
        let three_ports = || (0..3).map(|_| free_port()).collect::<Result<Vec<_>>>();
        let (ports, peer_ports) = (three_ports()?, three_ports()?);
        let routes = Vec::from_iter(peer_ports.iter().map(|port| format!("nats://{}", address(*port))));
        let mut processes = Vec::new();
        for (name, (port, peer_port)) in ports.iter().zip(&peer_ports).enumerate() {
            let store = folder.path().join(name.to_string());
            let settings = serde_json::json!({
                "server_name": name.to_string(),
                "listen": address(*port),
                "jetstream": {"store_dir": store, "sync_interval": "always"},
                "cluster": {"name": "bench", "listen": address(*peer_port), "routes": routes},
            });
            let file = store.with_extension("conf");
            std::fs::write(&file, format!("{settings:#}"))?;
            let mut command = Command::new(program);
            let process = command.arg("--config").arg(file).stderr(Stdio::null()).kill_on_drop(true).spawn();
            let mut process = process.context(format!("`{}` can't start", program.display()))?;
            while TcpStream::connect(address(*port)).await.is_err() {
                ensure!(
                    process.try_wait()?.is_none(),
                    "NATS has ended at its start: it must be 2.10 or later"
                );
                sleep(Duration::from_millis(10)).await;
            }
            processes.push(process);
        }
        Ok(Nats { ports, processes, _folder: folder })
    }
}

/// The sending half of a connection. Like the official clients, it combines pending messages into one write.
#[derive(Clone)]
pub(super) struct Outbox {
    frames: mpsc::UnboundedSender<Vec<u8>>,
    /// The start of the subjects that this connection receives.
    inbox: String,
}

impl Outbox {
    /// Sends a message whose responses have `id` at the end of their subject.
    pub(super) fn publish(&self, subject: &str, id: u64, body: &str) -> Result<()> {
        let mut frame = Vec::with_capacity(body.len() + 128);
        write!(frame, "PUB {subject} {}.{id} {}\r\n{body}\r\n", self.inbox, body.len())?;
        Ok(self.frames.send(frame)?)
    }
}

/// A connection that subscribes to its own inbox.
pub(super) struct Connection {
    pub(super) outbox: Outbox,
    stream: BufReader<OwnedReadHalf>,
    line: String,
    body: Vec<u8>,
}

impl Connection {
    pub(super) async fn open(port: u16) -> Result<Self> {
        let stream = TcpStream::connect(address(port)).await?;
        stream.set_nodelay(true)?;
        let inbox = format!("_INBOX.{}", stream.local_addr()?.port());
        let (stream, mut writer) = stream.into_split();
        writer.write_all(format!("CONNECT {{\"verbose\":false}}\r\nSUB {inbox}.* 1\r\n").as_bytes()).await?;
        let (frames, mut pending) = mpsc::unbounded_channel::<Vec<u8>>();
        tokio::spawn(async move {
            let mut batch = Vec::new();
            while pending.recv_many(&mut batch, 1_024).await > 0
                && writer.write_all(&batch.concat()).await.is_ok()
            {
                batch.clear();
            }
        });
        let stream = BufReader::with_capacity(256 << 10, stream);
        Ok(Connection { outbox: Outbox { frames, inbox }, stream, line: String::new(), body: Vec::new() })
    }

    /// Returns the subject and the body of the next message.
    pub(super) async fn next(&mut self) -> Result<(&str, &[u8])> {
        loop {
            self.line.clear();
            ensure!(self.stream.read_line(&mut self.line).await? > 0, "NATS has closed the connection");
            ensure!(!self.line.starts_with("-ERR"), "NATS: {}", self.line.trim_end());
            if self.line.starts_with("PING") {
                self.outbox.frames.send(b"PONG\r\n".into())?;
            } else if self.line.starts_with("MSG ") {
                break;
            }
        }
        let mut words = self.line.split_ascii_whitespace();
        let (subject, bytes) = words.nth(1).zip(words.next_back()).ok_or("a message has no size")?;
        let bytes: usize = bytes.parse()?;
        self.body.resize(bytes + "\r\n".len(), 0);
        self.stream.read_exact(&mut self.body).await?;
        Ok((subject, &self.body[..bytes]))
    }
}

type Pending = Mutex<HashMap<u64, oneshot::Sender<Vec<u8>>>>;

/// A connection that has many requests in flight.
pub(super) struct Requester {
    outbox: Outbox,
    next_id: AtomicU64,
    pending: Arc<Pending>,
    _receiver: JoinSet<()>,
}

impl Requester {
    pub(super) async fn open(port: u16) -> Result<Self> {
        let mut connection = Connection::open(port).await?;
        let (outbox, pending) = (connection.outbox.clone(), Arc::new(Pending::default()));
        let (mut receiver, waiting) = (JoinSet::new(), pending.clone());
        receiver.spawn(async move {
            while let Ok((subject, body)) = connection.next().await {
                let id = subject.rsplit('.').next().and_then(|id| id.parse().ok());
                if let Some(caller) = id.and_then(|id: u64| waiting.lock().remove(&id)) {
                    _ = caller.send(body.into());
                }
            }
            waiting.lock().clear();
        });
        Ok(Requester { outbox, next_id: AtomicU64::new(0), pending, _receiver: receiver })
    }

    /// Sends a request to JetStream, and fails if the response is an error.
    pub(super) async fn call(&self, subject: &str, body: &str) -> Result<Value> {
        let (id, (caller, response)) = (self.next_id.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        self.pending.lock().insert(id, caller);
        self.outbox.publish(subject, id, body)?;
        let response: Value = serde_json::from_slice(&response.await?)?;
        ensure!(response["error"].is_null(), "JetStream: {}", response["error"]);
        Ok(response)
    }
}
