//! Downloading a snapshot from one server as a backup, and reporting a completed backup to the leader.

use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::client::{BackupAnswer, BackupRequest, ClientRequest, ClientResponse};
use atomix_protocol::codec::Frame;
use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::status::Status;
use atomix_protocol::{Address, ClusterId, EntryNumber, Index, MemberKind};
use atomix_transport::Transport;
use bytes::Bytes;
use tokio::time::{self, Instant, sleep};

use crate::ClientError;
use crate::leader_search::{Answer, Request, search};
use crate::rpc::{Failure, RpcConnection, is_name};
use crate::status::{connect_to_best, status_on};

/// How long to wait before asking again while the server is still taking the snapshot.
const PAUSE: Duration = Duration::from_millis(20);

/// Downloads a snapshot of one server's state, piece by piece.
///
/// A reserve member has no state, so it relays the download to a voter.
#[derive(Debug)]
pub struct Backup {
    rpc: RpcConnection,
    address: Address,
    timeout: Duration,
    /// The snapshot's metadata.
    pub meta: SnapshotMeta,
    offset: u64,
}

impl Backup {
    /// Starts downloading a snapshot that includes all log entries up to and including `index`.
    ///
    /// `index` is the entry's number, as in the response to a linearizable query. The server takes a new
    /// snapshot if necessary. You must not pass a log index from a server's status, because the numbers are
    /// far ahead of it and you could get an older snapshot.
    ///
    /// # Errors
    /// Returns [`ClientError::Unreachable`] if the server can't provide such a snapshot or doesn't respond
    /// within `timeout`.
    pub async fn begin(
        transport: Arc<dyn Transport>,
        address: &Address,
        index: Index,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let started = Instant::now();
        let unreachable = |reason| ClientError::Unreachable { tried: vec![address.clone()], reason };
        // A host name can resolve to several servers, some of which may be behind or have no state, so choose
        // the best one.
        let chosen = if is_name(address) {
            Some(connect_to_best(&*transport, address, timeout).await?.0)
        } else {
            None
        };
        let begun = async {
            let mut rpc = match chosen {
                Some(rpc) => rpc,
                None => RpcConnection::open(&*transport, address).await?.0,
            };
            if rpc.offers_relay() && is_reserve(&status_on(&mut rpc).await?) {
                rpc.relay_to_leader().await?;
            }
            loop {
                match ask(&mut rpc, BackupRequest::Begin(EntryNumber::from_application(index))).await? {
                    (BackupAnswer::Begins(meta), _) => return Ok((rpc, meta)),
                    _ => sleep(PAUSE).await,
                }
            }
        };
        match time::timeout(timeout.saturating_sub(started.elapsed()), begun).await {
            Ok(Ok((rpc, meta))) => Ok(Backup { rpc, address: address.clone(), timeout, meta, offset: 0 }),
            Ok(Err(failure)) => Err(Failure::at(failure, address)),
            Err(_) => Err(unreachable(format!("no snapshot within {} s", timeout.as_secs_f32()))),
        }
    }

    /// Returns the next piece of the snapshot, or `None` when the download is complete.
    ///
    /// # Errors
    /// Returns [`ClientError::Unreachable`] if the server doesn't respond in time, if a newer snapshot
    /// replaced this one, or if the snapshot is corrupt. You must then start the download again.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        if self.offset == self.meta.size {
            return Ok(None);
        }
        let asked = ask(&mut self.rpc, BackupRequest::Read(self.meta.last, self.offset));
        let reason = match time::timeout(self.timeout, asked).await {
            Ok(Ok((BackupAnswer::Part(offset), bytes))) if offset == self.offset && !bytes.is_empty() => {
                self.offset += bytes.len() as u64;
                return Ok(Some(bytes));
            }
            Ok(Ok(_)) => {
                "the snapshot being downloaded was replaced by newer ones or is corrupt; try the backup \
                 again"
                    .into()
            }
            Ok(Err(failure)) => return Err(failure.at(&self.address)),
            Err(_) => format!("no answer within {} s", self.timeout.as_secs_f32()),
        };
        Err(ClientError::Unreachable { tried: vec![self.address.clone()], reason })
    }
}

/// Tells the cluster's leader that a backup was completed.
///
/// # Errors
/// Fails for the same reasons as [`manage()`](crate::manage()).
#[doc(hidden)]
pub async fn report_backup(
    transport: Arc<dyn Transport>,
    addresses: &[Address],
    cluster: ClusterId,
    timeout: Duration,
) -> Result<(), ClientError> {
    search(transport, addresses, Some(cluster), Report, timeout).await
}

struct Report;

impl Request for Report {
    type Outcome = ();

    async fn send(&self, rpc: &mut RpcConnection) -> Result<Answer<()>, Failure> {
        let pick = |frame| matches!(frame, Frame::Request(ClientRequest::BackupReport)).then_some(());
        rpc.ask_leader(ClientRequest::BackupReport, pick).await
    }
}

fn is_reserve(status: &Status) -> bool {
    status.members.iter().any(|member| Some(member.id) == status.server && member.kind == MemberKind::Reserve)
}

async fn ask(rpc: &mut RpcConnection, asked: BackupRequest) -> Result<(BackupAnswer, Bytes), Failure> {
    let pick = |response| match response {
        ClientResponse::Backup(answer, bytes) => Some((answer, bytes)),
        _ => None,
    };
    rpc.ask(ClientRequest::Backup(asked), pick).await
}
