//! Fixtures for the doctor's tests: a disk that can be made to misbehave, and a network that changes how an
//! operator reaches the servers.

use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::OLDEST_LEVEL;
use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{Entry, GroupId, Index, WriteBatch};
use atomix_storage::{MemoryStorage, Recovered, SnapshotWriter, Space, Storage, StorageError, StorageReader};
use atomix_transport::{Connection, FrameReceiver, Listener, Transport, TransportError};
use bytes::Bytes;

#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Condition {
    #[default]
    Sound,
    Slow,
    Hangs,
    Filling,
    Full,
    Failed,
    /// The next start finds that the end of the log is lost.
    Damaged,
    /// Stores this byte for the first one of [`FRAGILE`], as faulty memory may do before a checksum is computed.
    Alters(u8),
}

/// A text that a disk may alter.
pub(super) const FRAGILE: &str = "a fragile value";

/// A storage in memory. Clones are one disk.
#[derive(Clone, Default)]
pub(super) struct Disk {
    data: MemoryStorage,
    condition: Arc<(Mutex<Condition>, Condvar)>,
}

impl Disk {
    pub(super) fn set(&self, condition: Condition) {
        *self.condition.0.lock().expect("no panic") = condition;
        self.condition.1.notify_all();
    }

    fn is(&self, condition: Condition) -> bool {
        *self.condition.0.lock().expect("no panic") == condition
    }

    fn sync(&self) -> Result<(), StorageError> {
        let (condition, changed) = &*self.condition;
        let condition = condition.lock().expect("no panic");
        let condition = *changed.wait_while(condition, |now| *now == Condition::Hangs).expect("no panic");
        match condition {
            Condition::Slow => std::thread::sleep(Duration::from_millis(210)),
            Condition::Failed => return Err(StorageError::Failed("input/output error".into())),
            _ => {}
        }
        Ok(())
    }
}

impl Storage for Disk {
    fn recover(&mut self, entry: &mut dyn FnMut(Entry)) -> Result<Recovered, StorageError> {
        let mut recovered = self.data.recover(entry)?;
        if self.is(Condition::Damaged) {
            recovered.abstention = Some(Index(1_000));
            recovered.damage.push("a bad sector".into());
        }
        Ok(recovered)
    }

    fn write(&mut self, batch: &WriteBatch) -> Result<(), StorageError> {
        self.sync()?;
        let mut batch = batch.clone();
        if let Condition::Alters(byte) = *self.condition.0.lock().expect("no panic") {
            for entry in &mut batch.entries {
                let mut payload = entry.payload.to_vec();
                let found = payload.windows(FRAGILE.len()).position(|part| part == FRAGILE.as_bytes());
                found.into_iter().for_each(|at| payload[at] = byte);
                entry.payload = payload.into();
            }
        }
        self.data.write(&batch)
    }

    fn probe(&mut self) -> Result<bool, StorageError> {
        self.sync().map(|()| true)
    }

    fn has_room(&mut self) -> Result<bool, StorageError> {
        Ok(!self.is(Condition::Full))
    }

    fn space(&mut self) -> Option<Space> {
        let mut space = Space::default();
        space.total = 10 << 30;
        space.free = if self.is(Condition::Filling) { 512 << 20 } else { 8 << 30 };
        space.headroom = space.free / 2;
        Some(space)
    }

    fn publish(&mut self, snapshot: &SnapshotMeta) -> Result<(), StorageError> {
        self.data.publish(snapshot)
    }

    fn compact(&mut self, through: Index) -> Result<(), StorageError> {
        self.data.compact(through)
    }

    fn snapshot_writer(&mut self) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        self.data.snapshot_writer()
    }

    fn reader(&mut self) -> Result<Box<dyn StorageReader>, StorageError> {
        self.data.reader()
    }
}

/// A network in which `other-NAME` is a further name of the server `NAME`.
pub(super) struct Route {
    pub(super) network: Arc<dyn Transport>,
    /// Whether only the further names lead anywhere, as with a tunnel.
    pub(super) is_tunnel: bool,
    /// A server whose handshake arrives with the feature level of an unsupported release.
    pub(super) earlier: Option<&'static str>,
}

#[async_trait]
impl Transport for Route {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        let behind = address.strip_prefix("other-");
        if self.is_tunnel && behind.is_none() {
            return Err(TransportError::Unreachable { address: address.into(), reason: "no route".into() });
        }
        let connection = self.network.connect(behind.unwrap_or(address)).await?;
        if self.earlier != Some(address) {
            return Ok(connection);
        }
        Ok(Connection { receiver: Box::new(Earlier(connection.receiver)), ..connection })
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        self.network.listen(address).await
    }
}

struct Earlier(Box<dyn FrameReceiver>);

#[async_trait]
impl FrameReceiver for Earlier {
    async fn receive(&mut self, frames: &mut Vec<Bytes>) -> Result<bool, TransportError> {
        let goes_on = self.0.receive(frames).await?;
        for frame in frames {
            if let Ok(Frame::Hello(mut hello)) = Frame::decode(frame) {
                hello.feature_level = OLDEST_LEVEL - 1;
                *frame = Frame::Hello(hello).encode(GroupId::DEFAULT);
            }
        }
        Ok(goes_on)
    }
}
