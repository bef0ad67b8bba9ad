//! Runs a Redis server that syncs every write, and provides a minimal client for it.

use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use harness::task::{Context as _, Result};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::sleep;

use crate::peers::cluster::{folder_on_disk, free_port};
use crate::peers::system::address;

/// A running server. Dropping it kills the process and removes its files.
pub(super) struct Redis {
    pub(super) port: u16,
    pub(super) process: Child,
    _folder: TempDir,
}

impl Redis {
    /// Starts `program` with its files below `data`, and waits until it accepts connections.
    pub(super) async fn start(program: &Path, data: &Path) -> Result<Self> {
        let folder = folder_on_disk(data)?;
        let port = free_port()?;
        let mut command = Command::new(program);
        command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", ""]);
        command.args(["--appendonly", "yes", "--appendfsync", "always", "--dir"]).arg(folder.path());
        let process = command.stdout(Stdio::null()).kill_on_drop(true).spawn();
        let mut process = process.context(format!("`{}` can't start", program.display()))?;
        while TcpStream::connect(address(port)).await.is_err() {
            ensure!(process.try_wait()?.is_none(), "Redis has ended at its start");
            sleep(Duration::from_millis(10)).await;
        }
        Ok(Redis { port, process, _folder: folder })
    }

    pub(super) async fn connect(&self) -> Result<Connection> {
        let stream = TcpStream::connect(address(self.port)).await?;
        stream.set_nodelay(true)?;
        Ok(Connection {
            stream: BufReader::with_capacity(64 << 10, stream),
            request: Vec::new(),
            reply: String::new(),
        })
    }
}

/// A connection with one command outstanding. It shares the CPUs with the server, so it does as little work
/// as possible.
pub(super) struct Connection {
    stream: BufReader<TcpStream>,
    request: Vec<u8>,
    reply: String,
}

impl Connection {
    /// Runs a command, and returns the numbers and strings in its reply, with any arrays flattened. The
    /// strings must have no line breaks.
    pub(super) async fn call(&mut self, command: &[&str]) -> Result<impl Iterator<Item = &str>> {
        self.request.clear();
        write!(self.request, "*{}\r\n", command.len())?;
        for word in command {
            write!(self.request, "${}\r\n{word}\r\n", word.len())?;
        }
        self.stream.get_mut().write_all(&self.request).await?;
        self.reply.clear();
        let mut unread: usize = 1;
        while unread > 0 {
            let start = self.reply.len();
            ensure!(self.stream.read_line(&mut self.reply).await? > 0, "Redis has closed the connection");
            unread -= 1;
            match self.reply[start..].trim_end().split_at(1) {
                ("*", items) => {
                    unread += items.parse::<usize>()?;
                    self.reply.truncate(start);
                }
                ("$", _) => {
                    self.reply.truncate(start);
                    self.stream.read_line(&mut self.reply).await?;
                }
                ("-", error) => return Err(format!("Redis: {error}").into()),
                _ => {}
            }
        }
        Ok(self.reply.lines().map(|line| line.trim_start_matches([':', '+'])))
    }
}
