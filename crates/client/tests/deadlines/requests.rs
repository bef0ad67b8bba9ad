//! The deadlines of requests that don't use a session.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use atomix_client::{
    Backup, ClientError, counters, manage, newcomer_status, report_backup, reported_cluster_name, setup,
    status, upgrade,
};
use atomix_protocol::change::{Change, ChangeRefused};
use atomix_protocol::client::{
    BackupAnswer, BackupRequest, ClientRequest, ClientResponse, ManageAction, ManageOutcome, Managed,
};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::Hello;
use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::status::Status;
use atomix_protocol::upgrade::{Hold, UpgradeAction};
use atomix_protocol::{Address, ClusterId, GroupId, Index, Term};
use atomix_transport::{Connection, MemoryNetwork, Transport};
use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};

use super::{LIMIT, MINUTE, at_deadline};

/// The server's second address, which the client treats as a host name because it has a port.
const HOST_NAME: &str = "servers:8701";

#[derive(Clone, Copy, Debug)]
enum Call {
    Status,
    Counters,
    Setup,
    ClusterName,
    NewcomerStatus,
    Plan,
    Change,
    Transfer,
    UpgradeStatus,
    HoldUpgrade,
    FinishUpgrade,
    ReportBackup,
    /// Starts a backup, and downloads its first piece.
    Backup,
    /// Like `Backup`, but first has to choose one of the servers behind a host name.
    BackupByName,
}

/// How far the server lets a request get.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    /// Nothing listens at the address.
    NoServer,
    /// The server accepts connections, but doesn't respond to the handshake.
    Handshake,
    /// The server responds to the handshake, and to nothing else.
    Greeted,
    /// The server isn't the leader, and doesn't know of one.
    NoLeader,
    /// The leader reports its status and starts a backup, but doesn't respond to other requests.
    Sent,
    /// The leader keeps responding that it isn't ready yet.
    NotReady,
    /// Like `NotReady`, but the leader also uses up part of the time limit before it reports its status.
    SlowStatus,
    /// The leader rejects the first request because it isn't ready, and doesn't respond to the second.
    Resent,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Reported {
    /// `ClientError::Unreachable`, which means that the request had no effect.
    Unreachable,
    /// The leader's last rejection, which also means that the request had no effect.
    Rejected,
    /// `ManageOutcome::Unknown`.
    Unknown,
    /// `ClientError::Unanswered`, which means that the outcome is unknown.
    Unanswered,
}

const READS: &[Call] = &[Call::Status, Call::Counters, Call::Setup, Call::Backup];
const CHANGES: &[Call] = &[Call::Change, Call::Transfer];
const UPGRADES: &[Call] = &[Call::HoldUpgrade, Call::FinishUpgrade];
/// The requests to the leader that never have an unknown outcome.
const HARMLESS: &[Call] = &[Call::Plan, Call::UpgradeStatus, Call::ReportBackup];

const TABLE: &[(&[Call], Stage, Reported)] = &[
    (READS, Stage::Handshake, Reported::Unreachable),
    (READS, Stage::Greeted, Reported::Unreachable),
    (&[Call::ClusterName, Call::NewcomerStatus], Stage::Handshake, Reported::Unreachable),
    (&[Call::Backup], Stage::NotReady, Reported::Unreachable),
    (&[Call::Backup], Stage::Sent, Reported::Unreachable),
    (&[Call::BackupByName], Stage::Greeted, Reported::Unreachable),
    (&[Call::BackupByName], Stage::SlowStatus, Reported::Unreachable),
    (HARMLESS, Stage::NoServer, Reported::Unreachable),
    (HARMLESS, Stage::Handshake, Reported::Unreachable),
    (HARMLESS, Stage::NoLeader, Reported::Unreachable),
    (HARMLESS, Stage::Sent, Reported::Unreachable),
    (CHANGES, Stage::NoServer, Reported::Unreachable),
    (CHANGES, Stage::Handshake, Reported::Unreachable),
    (CHANGES, Stage::NoLeader, Reported::Unreachable),
    (CHANGES, Stage::Sent, Reported::Unknown),
    (&[Call::Change], Stage::NotReady, Reported::Rejected),
    (&[Call::Change], Stage::Resent, Reported::Unknown),
    (UPGRADES, Stage::NoServer, Reported::Unreachable),
    (UPGRADES, Stage::Handshake, Reported::Unreachable),
    (UPGRADES, Stage::Greeted, Reported::Unreachable),
    (UPGRADES, Stage::NoLeader, Reported::Unreachable),
    (UPGRADES, Stage::Sent, Reported::Unanswered),
];

#[tokio::test(start_paused = true)]
async fn a_request_reports_the_right_outcome_at_its_deadline_in_every_stage() {
    for &(calls, stage, expected) in TABLE {
        for &call in calls {
            let row = format!("{call:?} in the stage {stage:?}");
            let (transport, server) = Server::start(stage).await;
            let reported = at_deadline(&row, Instant::now(), LIMIT, call.make(transport, LIMIT)).await;
            assert_eq!(reported, expected, "{row}");

            let frames = server.frames.load(Ordering::Relaxed);
            sleep(MINUTE).await;
            assert_eq!(server.frames.load(Ordering::Relaxed), frames, "{row}: sent after the deadline");
            assert_eq!(server.connections.load(Ordering::Relaxed), 0, "{row}: a connection is still open");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_with_the_longest_possible_timeout_keeps_waiting() {
    for &(calls, stage, _) in
        TABLE.iter().filter(|(_, stage, _)| matches!(stage, Stage::Greeted | Stage::Sent))
    {
        for &call in calls {
            let (transport, _server) = Server::start(stage).await;
            let reported = timeout(MINUTE, call.make(transport, Duration::MAX)).await;
            assert!(reported.is_err(), "{call:?} in the stage {stage:?}: {reported:?}");
        }
    }
}

impl Call {
    async fn make(self, transport: Arc<dyn Transport>, limit: Duration) -> Reported {
        let server = Address::from(if matches!(self, Call::BackupByName) { HOST_NAME } else { "server" });
        let servers = std::slice::from_ref(&server);
        let error = match self {
            Call::Status => status(transport, &server, limit).await.err(),
            Call::Counters => counters(transport, &server, limit).await.err(),
            Call::Setup => setup(transport, &server, limit).await.err(),
            Call::ClusterName => reported_cluster_name(transport, &server, limit).await.err(),
            Call::NewcomerStatus => {
                newcomer_status(transport, servers, &"newcomer".into(), limit).await.err()
            }
            Call::Plan | Call::Change | Call::Transfer => {
                let action = match self {
                    Call::Plan => ManageAction::Plan(Change::default()),
                    Call::Change => ManageAction::Change(Change::default()),
                    _ => ManageAction::Transfer(None),
                };
                match manage(transport, servers, action, limit).await {
                    Ok(ManageOutcome::Unknown) => return Reported::Unknown,
                    Ok(ManageOutcome::ChangeRefused(ChangeRefused::NotEstablished)) => {
                        return Reported::Rejected;
                    }
                    other => other.err(),
                }
            }
            Call::UpgradeStatus | Call::HoldUpgrade | Call::FinishUpgrade => {
                let action = match self {
                    Call::UpgradeStatus => UpgradeAction::Status,
                    Call::HoldUpgrade => UpgradeAction::Hold(Hold::UntilFinished),
                    _ => UpgradeAction::Finish,
                };
                upgrade(transport, servers, action, limit).await.err()
            }
            Call::ReportBackup => report_backup(transport, servers, ClusterId(1), limit).await.err(),
            Call::Backup | Call::BackupByName => {
                match Backup::begin(transport, &server, Index(1), limit).await {
                    Ok(mut backup) => backup.next().await.err(),
                    Err(error) => Some(error),
                }
            }
        };
        match error {
            Some(ClientError::Unreachable { tried, .. }) if tried.len() == 1 => Reported::Unreachable,
            Some(ClientError::Unanswered(_)) => Reported::Unanswered,
            other => panic!("unexpected error for {self:?}: {other:?}"),
        }
    }
}

/// A server that keeps every request in one stage.
struct Server {
    stage: Stage,
    frames: AtomicUsize,
    connections: AtomicUsize,
    rejections: AtomicUsize,
}

impl Server {
    async fn start(stage: Stage) -> (Arc<dyn Transport>, Arc<Server>) {
        let network = MemoryNetwork::new();
        let server =
            Arc::new(Server { stage, frames: 0.into(), connections: 0.into(), rejections: 0.into() });
        let addresses: &[&str] = if stage == Stage::NoServer { &[] } else { &["server", HOST_NAME] };
        for address in addresses {
            let mut listener = network.listen(address).await.expect("the address is free");
            let server = server.clone();
            tokio::spawn(async move {
                while let Ok(connection) = listener.accept().await {
                    tokio::spawn(server.clone().serve(connection));
                }
            });
        }
        (Arc::new(network), server)
    }

    async fn serve(self: Arc<Self>, mut connection: Connection) {
        self.connections.fetch_add(1, Ordering::Relaxed);
        let mut frames = Vec::new();
        while connection.receiver.receive(&mut frames).await == Ok(true) {
            self.frames.fetch_add(frames.len(), Ordering::Relaxed);
            let is_status = |frame| matches!(Frame::decode(frame), Ok(Frame::Request(ClientRequest::Status)));
            if self.stage == Stage::SlowStatus && frames.iter().any(is_status) {
                sleep(Duration::from_millis(50)).await;
            }
            let responses = frames.drain(..).filter_map(|frame| self.respond(&frame));
            let mut responses = Vec::from_iter(responses.map(|frame| frame.encode(GroupId::DEFAULT)));
            if !responses.is_empty() {
                _ = connection.sender.send(&mut responses).await;
            }
        }
        self.connections.fetch_sub(1, Ordering::Relaxed);
    }

    fn respond(&self, frame: &Bytes) -> Option<Frame> {
        let request = match Frame::decode(frame) {
            _ if self.stage == Stage::Handshake => return None,
            Ok(Frame::Hello(hello)) => {
                return Some(Frame::Hello(Hello { cluster: Some(ClusterId(1)), ..hello }));
            }
            Ok(Frame::Request(request)) => request,
            _ => return None,
        };
        Some(Frame::Response(match (self.stage, request) {
            (Stage::Greeted, _) => return None,
            (stage, ClientRequest::Status) => {
                let role = if stage == Stage::NoLeader { "follower" } else { "leader" };
                ClientResponse::Status(Box::new(Status { role: role.into(), ..Status::default() }))
            }
            (Stage::NoLeader, _) => ClientResponse::NotLeader { leader: None, term: Term(1) },
            (Stage::NotReady | Stage::SlowStatus, ClientRequest::Backup(_)) => {
                ClientResponse::Backup(BackupAnswer::NotYet, Bytes::new())
            }
            (_, ClientRequest::Backup(BackupRequest::Begin(_))) => {
                let meta = SnapshotMeta { size: 1, ..SnapshotMeta::default() };
                ClientResponse::Backup(BackupAnswer::Begins(meta), Bytes::new())
            }
            (Stage::Resent, _) if self.rejections.load(Ordering::Relaxed) > 0 => return None,
            (Stage::NotReady | Stage::Resent, ClientRequest::Manage(request)) => {
                self.rejections.fetch_add(1, Ordering::Relaxed);
                let outcome = ManageOutcome::ChangeRefused(ChangeRefused::NotEstablished);
                ClientResponse::Managed(Managed { ticket: request.ticket, outcome })
            }
            _ => return None,
        }))
    }
}
