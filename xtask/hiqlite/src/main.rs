//! A program that embeds a member of hiqlite, and takes the writes of the floor's client (see `xtask/bench`).
//!
//! It uses hiqlite's cache with a log on disk, which is its fastest durable write. Each write is synced before its
//! reply. All other settings are the defaults.
//!
//! Usage: `hiqlite-member FOLDER LISTEN MEMBER (RAFT_ADDRESS API_ADDRESS)...`, where `MEMBER` counts from 0.

use std::time::Duration;

use hiqlite::{CacheVariants, Client, LogSync, Node, NodeConfig};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const SECRET: &str = "only for a benchmark on loopback";

#[derive(Debug)]
struct Cache;

impl CacheVariants for Cache {
    fn hiqlite_cache_index(&self) -> usize {
        0
    }

    fn hiqlite_cache_variants() -> &'static [(usize, &'static str)] {
        &[(0, "Cache")]
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [folder, listen, member, addresses @ ..] = &arguments[..] else {
        println!("hiqlite 0.15.3, its cache on disk, with a sync before each reply");
        return Ok(());
    };
    let node =
        |(id, [raft, api]): (u64, &[String; 2])| Node { id, addr_raft: raft.clone(), addr_api: api.clone() };
    let node_id = member.parse::<u64>()? + 1;
    let config = NodeConfig {
        node_id,
        nodes: (1..).zip(addresses.as_chunks().0).map(node).collect(),
        listen_addr_api: "127.0.0.1".into(),
        listen_addr_raft: "127.0.0.1".into(),
        data_dir: folder.clone().into(),
        wal_sync: LogSync::Immediate,
        secret_raft: SECRET.into(),
        secret_api: SECRET.into(),
        ..NodeConfig::default()
    };
    let members = config.nodes.len();
    let client = hiqlite::start_node_with_cache::<Cache>(config).await?;
    // The first member leads alone until the others have joined. Only the leader of all of them takes clients.
    loop {
        let metrics = client.metrics_cache().await?;
        if metrics.current_leader == Some(node_id) && metrics.membership_config.voter_ids().count() == members
        {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let listener = TcpListener::bind(listen).await?;
    loop {
        tokio::spawn(serve(client.clone(), listener.accept().await?.0));
    }
}

/// Carries out the writes of one connection concurrently. The replies that have gathered leave with one call.
async fn serve(client: Client, stream: TcpStream) -> Result<()> {
    stream.set_nodelay(true)?;
    let (reader, mut writer) = stream.into_split();
    let (done, mut replies) = mpsc::unbounded_channel::<u64>();
    tokio::spawn(async move {
        let mut ids = Vec::new();
        while replies.recv_many(&mut ids, 1_024).await > 0 {
            let bytes =
                Vec::from_iter(ids.drain(..).flat_map(|id| id.to_be_bytes().into_iter().chain([0; 4])));
            writer.write_all(&bytes).await?;
        }
        Result::Ok(())
    });
    let mut reader = BufReader::new(reader);
    loop {
        let mut request = vec![0; reader.read_u32().await? as usize];
        reader.read_exact(&mut request).await?;
        let mut request = &request[..];
        let id = request.read_u64().await?;
        let _operation = request.read_u8().await?;
        let key_bytes = request.read_u16().await?;
        let (key, value) = request.split_at_checked(key_bytes.into()).ok_or("a request ends in its key")?;
        let key = String::from_utf8(key.to_vec())?;
        let value = value.to_vec();
        let (client, done) = (client.clone(), done.clone());
        tokio::spawn(async move {
            match client.put_bytes(Cache, key, value, None).await {
                Ok(()) => _ = done.send(id),
                // Without its reply, the write fails the measurement.
                Err(error) => eprintln!("a write has failed: {error}"),
            }
        });
    }
}
