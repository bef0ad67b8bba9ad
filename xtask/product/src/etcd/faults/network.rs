//! Creates network partitions between servers. A proxy listens on each server's address, and holds back the
//! traffic between servers that are partitioned.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::{fs, io};

use atomix_cli::cluster::{Cluster, free_addresses};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::task::Result;

#[derive(Default)]
struct Links {
    /// The process of each server.
    pids: Vec<Option<u32>>,
    /// Sender and receiver of the links that are cut.
    cut: BTreeSet<(usize, usize)>,
}

pub(super) struct Network {
    links: watch::Sender<Links>,
    _proxies: JoinSet<io::Result<()>>,
}

impl Network {
    /// Starts the proxies. The servers must not run yet.
    pub(super) async fn between(cluster: &mut Cluster) -> Result<Self> {
        let (links, mut proxies) = (watch::Sender::new(Links::default()), JoinSet::new());
        for (server, inner) in free_addresses(cluster.size())?.into_iter().enumerate() {
            let listener = TcpListener::bind(&cluster.addresses()[server]).await?;
            cluster.put_behind_proxy(server, inner.clone());
            proxies.spawn(proxy(listener, inner, server, links.subscribe()));
        }
        Ok(Network { links, _proxies: proxies })
    }

    /// Cuts the links between a server and others, in both directions.
    pub(super) fn cut(&self, cluster: &Cluster, server: usize, others: &[usize]) {
        let pids = (0..cluster.size()).map(|server| cluster.pid(server)).collect();
        let cut = others.iter().flat_map(|other| [(server, *other), (*other, server)]).collect();
        self.links.send_replace(Links { pids, cut });
    }

    pub(super) fn heal(&self) {
        self.links.send_modify(|links| links.cut.clear());
    }
}

async fn proxy(
    listener: TcpListener,
    inner: String,
    server: usize,
    links: watch::Receiver<Links>,
) -> io::Result<()> {
    loop {
        let (mut dialler, from) = listener.accept().await?;
        let (inner, links) = (inner.clone(), links.clone());
        tokio::spawn(async move {
            let mut target = TcpStream::connect(inner).await?;
            dialler.set_nodelay(true).and(target.set_nodelay(true))?;
            let ((requests, back), (answers, forth)) = (dialler.split(), target.split());
            let link = Link { from, server, links };
            tokio::select! {
                ended = link.clone().pump(requests, forth) => ended,
                ended = link.pump(answers, back) => ended,
            }
        });
    }
}

/// One connection through a proxy.
#[derive(Clone)]
struct Link {
    from: SocketAddr,
    server: usize,
    links: watch::Receiver<Links>,
}

impl Link {
    async fn pump(mut self, mut input: ReadHalf<'_>, mut output: WriteHalf<'_>) -> io::Result<()> {
        let (mut buffer, mut dialler) = (vec![0; 64 << 10], None);
        loop {
            let read = input.read(&mut buffer).await?;
            let is_open = |links: &Links| {
                links.cut.is_empty()
                    || dialler
                        .get_or_insert_with(|| server_at(self.from, &links.pids))
                        .is_none_or(|dialler| !links.cut.contains(&(dialler, self.server)))
            };
            self.links.wait_for(is_open).await.map(drop).map_err(io::Error::other)?;
            if read == 0 {
                return Ok(());
            }
            output.write_all(&buffer[..read]).await?;
        }
    }
}

/// Returns the server whose process has a socket with this local port. All servers dial from one host.
fn server_at(from: SocketAddr, pids: &[Option<u32>]) -> Option<usize> {
    let (table, port) = (fs::read_to_string("/proc/net/tcp").ok()?, format!(":{:04X}", from.port()));
    let rows = table.lines().map(|row| Vec::from_iter(row.split_whitespace()));
    let own = rows.filter(|row| row.len() > 9 && row[1].ends_with(&port));
    let sockets = Vec::from_iter(own.map(|row| format!("socket:[{}]", row[9])));
    pids.iter().position(|pid| {
        let files = pid.and_then(|pid| fs::read_dir(format!("/proc/{pid}/fd")).ok());
        let mut targets =
            files.into_iter().flatten().filter_map(|file| fs::read_link(file.ok()?.path()).ok());
        targets.any(|target| sockets.iter().any(|socket| target.as_os_str() == socket.as_str()))
    })
}
