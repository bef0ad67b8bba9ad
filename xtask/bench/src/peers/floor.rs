//! The *floor*, a baseline that does the least work needed to write durably to three copies. It has no
//! elections and no recovery.
//!
//! Each member runs on one thread. The leader collects all pending writes into a batch, sends the batch to
//! the followers, and syncs its own log while they sync theirs. It responds once the batch is durable on a
//! majority, and also sends each committed write to the watchers of its key without tracking delivery. The
//! leader answers a read without contacting the followers, and returns only the value's length.
//!
//! On a slow disk, the leader syncs on a second thread, so that requests and acknowledgments don't have to
//! wait for the sync.
//!
//! The messages have these fields:
//!
//! - Request: length, ID, operation, key length, key and value.
//! - Response: ID and a length.
//! - Batch: length, index and writes. A follower acknowledges a batch by sending back its index.
//! - Event: a response whose ID is [`EVENT`], followed by the value.

use std::collections::{HashMap, VecDeque};
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::PathBuf;
use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, BytesMut};
use harness::task::Result;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::OwnedReadHalf;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::{JoinSet, yield_now};

use crate::measure::machine::RawFile;

pub(crate) const PUT: u8 = 1;
pub(crate) const GET: u8 = 2;
pub(crate) const WATCH: u8 = 3;
pub(crate) const EVENT: u64 = u64::MAX;
const LOG_BYTES: u64 = 256 << 20;

#[derive(clap::Args)]
pub(crate) struct Options {
    log: PathBuf,
    listen: String,
    /// Addresses of the followers, if this member is the leader
    followers: Vec<String>,
    /// Sync the leader's log on a second thread. That is faster on a slow disk, and slower on a fast one
    #[arg(long)]
    sync_thread: bool,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let log = RawFile::new(File::create_new(&options.log)?, LOG_BYTES)?;
    if options.followers.is_empty() {
        return follow(&options.listen, log);
    }
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(lead(options, log))
}

/// Bytes that wait for a connection. A task sends all that have gathered with one call.
#[derive(Default)]
pub(crate) struct Outbox {
    bytes: Mutex<BytesMut>,
    filled: Notify,
}

impl Outbox {
    /// Splits a connection, and adds its sender to `tasks`.
    pub(crate) fn open(
        stream: TcpStream,
        tasks: &mut JoinSet<Result<()>>,
    ) -> Result<(OwnedReadHalf, Arc<Self>)> {
        stream.set_nodelay(true)?;
        let ((reader, mut writer), outbox) = (stream.into_split(), Arc::new(Outbox::default()));
        let source = outbox.clone();
        tasks.spawn(async move {
            loop {
                source.filled.notified().await;
                let bytes = source.bytes.lock().split();
                writer.write_all(&bytes).await?;
            }
        });
        Ok((reader, outbox))
    }

    pub(crate) fn push(&self, write: impl FnOnce(&mut BytesMut)) {
        write(&mut self.bytes.lock());
        self.filled.notify_one();
    }

    fn reply(&self, id: u64, length: usize) {
        self.push(|bytes| {
            bytes.put_u64(id);
            bytes.put_u32(length as u32);
        });
    }

    fn event(&self, value: &[u8]) {
        self.push(|bytes| {
            bytes.put_u64(EVENT);
            bytes.put_u32(value.len() as u32);
            bytes.put_slice(value);
        });
    }
}

/// Returns the first request or batch without its length, if it is complete.
fn frame(mut bytes: &[u8]) -> Option<&[u8]> {
    let length = bytes.try_get_u32().ok()?;
    bytes.get(..length as usize)
}

fn key_and_value(mut bytes: &[u8]) -> Result<(&[u8], &[u8])> {
    let length = bytes.try_get_u16()?;
    Ok(bytes.split_at_checked(length.into()).ok_or("a request ends in its key")?)
}

fn follow(listen: &str, mut log: RawFile) -> Result<()> {
    let (mut leader, _) = std::net::TcpListener::bind(listen)?.accept()?;
    leader.set_nodelay(true)?;
    let mut bytes = BytesMut::with_capacity(4 << 20);
    let mut chunk = vec![0; 1 << 20];
    while let read @ 1.. = leader.read(&mut chunk)? {
        bytes.extend_from_slice(&chunk[..read]);
        let mut used = 0;
        let mut index = 0;
        while let Some(mut batch) = frame(&bytes[used..]) {
            used += 4 + batch.len();
            index = batch.try_get_u64()?;
        }
        if used > 0 {
            log.append(&bytes[..used])?;
            bytes.advance(used);
            leader.write_all(&index.to_be_bytes())?;
        }
    }
    Ok(())
}

async fn lead(options: &Options, mut log: RawFile) -> Result<()> {
    let state = State { durable: vec![0; 1 + options.followers.len()], ..State::default() };
    let leader = Arc::new(Leader { state: Mutex::new(state), arrived: Notify::new() });
    let mut tasks = JoinSet::new();
    let mut followers = Vec::new();
    for (member, address) in (1..).zip(&options.followers) {
        let stream = loop {
            match TcpStream::connect(address).await {
                Ok(stream) => break stream,
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        };
        let ((mut reader, outbox), leader) = (Outbox::open(stream, &mut tasks)?, leader.clone());
        followers.push(outbox);
        tasks.spawn(async move {
            loop {
                let index = reader.read_u64().await?;
                leader.state.lock().acknowledge(member, index);
            }
        });
    }
    let listener = TcpListener::bind(&options.listen).await?;
    let server = leader.clone();
    tasks.spawn(async move {
        loop {
            tokio::spawn(server.clone().serve(listener.accept().await?.0));
        }
    });
    let mut store: Box<dyn FnMut(u64, Vec<u8>) -> Result<()>> = if options.sync_thread {
        let (queue, batches) = mpsc::channel();
        let leader = leader.clone();
        std::thread::spawn(move || leader.store_all(log, &batches));
        Box::new(move |index, batch| Ok(queue.send((index, batch))?))
    } else {
        Box::new(|index, batch| leader.store(&mut log, index, &batch))
    };
    tokio::select! {
        result = leader.replicate(&mut store, &followers) => result,
        Some(result) = tasks.join_next() => result?,
    }
}

struct Leader {
    state: Mutex<State>,
    arrived: Notify,
}

impl Leader {
    async fn serve(self: Arc<Self>, stream: TcpStream) -> Result<()> {
        let mut sender = JoinSet::new();
        let mut bytes = BytesMut::with_capacity(1 << 16);
        let (mut reader, client) = Outbox::open(stream, &mut sender)?;
        while reader.read_buf(&mut bytes).await? > 0 {
            while let Some(length) = frame(&bytes).map(<[u8]>::len) {
                bytes.advance(4);
                let mut request = bytes.split_to(length);
                let mut state = self.state.lock();
                let id = request.try_get_u64()?;
                match request.try_get_u8()? {
                    PUT => {
                        state.inbox.push((client.clone(), id, request));
                        self.arrived.notify_one();
                    }
                    WATCH => {
                        let key = key_and_value(&request)?.0.to_vec();
                        state.watchers.entry(key).or_default().push(Arc::downgrade(&client));
                        client.reply(id, 0);
                    }
                    _ => client.reply(id, state.map.get(key_and_value(&request)?.0).map_or(0, Vec::len)),
                }
            }
            bytes.reserve(1 << 14);
        }
        Ok(())
    }

    async fn replicate(
        &self,
        mut store: impl FnMut(u64, Vec<u8>) -> Result<()>,
        followers: &[Arc<Outbox>],
    ) -> Result<()> {
        let mut index = 0;
        loop {
            while self.state.lock().inbox.is_empty() {
                self.arrived.notified().await;
            }
            index += 1;
            let batch = self.state.lock().batch(index)?;
            for follower in followers {
                follower.push(|bytes| bytes.put_slice(&batch));
            }
            // The senders run first, so that the followers sync while the leader does.
            yield_now().await;
            store(index, batch)?;
            yield_now().await;
        }
    }

    /// Syncs the batches through `index`.
    fn store(&self, log: &mut RawFile, index: u64, batches: &[u8]) -> Result<()> {
        log.append(batches)?;
        self.state.lock().acknowledge(0, index);
        Ok(())
    }

    /// Stores batches as they arrive. Those that have gathered during one sync share the next.
    fn store_all(&self, mut log: RawFile, batches: &mpsc::Receiver<(u64, Vec<u8>)>) -> Result<()> {
        while let Ok((mut index, mut bytes)) = batches.recv() {
            for (later, batch) in batches.try_iter() {
                index = later;
                bytes.extend(batch);
            }
            self.store(&mut log, index, &bytes)?;
        }
        Ok(())
    }
}

#[derive(Default)]
struct State {
    /// Writes for the next batch: client, id, key and value.
    inbox: Vec<(Arc<Outbox>, u64, BytesMut)>,
    /// Writes that wait for a majority: index of the batch, client, id.
    pending: VecDeque<(u64, Arc<Outbox>, u64)>,
    /// Highest durable index of each member. The leader's is first.
    durable: Vec<u64>,
    map: HashMap<Vec<u8>, Vec<u8>>,
    /// Connections that watch a key.
    watchers: HashMap<Vec<u8>, Vec<Weak<Outbox>>>,
    /// Writes of watched keys that wait for a majority: index of the batch, key, value.
    events: VecDeque<(u64, Vec<u8>, Vec<u8>)>,
}

impl State {
    /// Applies the writes of the inbox, and returns them as a batch.
    fn batch(&mut self, index: u64) -> Result<Vec<u8>> {
        let length = 8 + self.inbox.iter().map(|(.., write)| write.len()).sum::<usize>();
        let mut batch = Vec::with_capacity(4 + length);
        batch.put_u32(length as u32);
        batch.put_u64(index);
        for (client, id, write) in self.inbox.drain(..) {
            let (key, value) = key_and_value(&write)?;
            self.map.insert(key.to_vec(), value.to_vec());
            self.pending.push_back((index, client, id));
            if self.watchers.contains_key(key) {
                self.events.push_back((index, key.to_vec(), value.to_vec()));
            }
            batch.put_slice(&write);
        }
        Ok(batch)
    }

    fn acknowledge(&mut self, member: usize, index: u64) {
        self.durable[member] = index;
        let mut durable = self.durable.clone();
        durable.sort_unstable();
        let commit = durable[(durable.len() - 1) / 2];
        while let Some((_, client, id)) = self.pending.pop_front_if(|(index, ..)| *index <= commit) {
            client.reply(id, 0);
        }
        while let Some((_, key, value)) = self.events.pop_front_if(|(index, ..)| *index <= commit) {
            for watcher in self.watchers[&key].iter().filter_map(Weak::upgrade) {
                watcher.event(&value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watcher_gets_the_value_only_after_a_majority_has_it() {
        let watcher = Arc::new(Outbox::default());
        let mut state = State { durable: vec![0; 3], ..State::default() };
        state.watchers.insert(b"k".to_vec(), vec![Arc::downgrade(&watcher)]);
        for write in [b"\0\x01kyes", b"\0\x01jnot"] {
            state.inbox.push((Arc::default(), 7, BytesMut::from(&write[..])));
        }
        state.batch(1).expect("whole requests");
        state.acknowledge(0, 1);
        assert!(watcher.bytes.lock().is_empty());
        state.acknowledge(2, 1);
        assert_eq!(watcher.bytes.lock()[..], [&EVENT.to_be_bytes()[..], b"\0\0\0\x03yes"].concat());
    }
}
