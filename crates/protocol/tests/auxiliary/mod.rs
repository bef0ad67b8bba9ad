//! Samples of the frames for relays, spare connections, operators and the servers' work outside Raft.

use std::time::Duration;

use atomix_protocol::access::{AccessToken, Right};
use atomix_protocol::address_report::{AddressReport, Reach};
use atomix_protocol::autopilot::{Discovery, Disks, Intent, Message, Profile};
use atomix_protocol::client::{ClientRequest, ClientResponse};
use atomix_protocol::codec::Frame;
use atomix_protocol::comparison::{Checksum, ChecksumReport, ChecksumRequest, Difference, Page};
use atomix_protocol::election::{ElectionCause, Resignation};
use atomix_protocol::expulsion::{Expelled, Expulsion};
use atomix_protocol::handshake::{Hello, Role};
use atomix_protocol::introduction::{Introduction, QueryCount};
use atomix_protocol::missing_right::MissingRight;
use atomix_protocol::nameplate::Nameplate;
use atomix_protocol::read_index::{ReadIndexReply, ReadIndexRequest};
use atomix_protocol::relay::{Destination, RelayedClient};
use atomix_protocol::server_message::ServerMessage;
use atomix_protocol::setup::Setup;
use atomix_protocol::slow_call::SlowCall;
use atomix_protocol::spares::{Announcement, Invitation};
use atomix_protocol::upgrade::{Hold, HoldStatus, UpgradeAction, UpgradeStatus};
use atomix_protocol::{BootNonce, ClusterId, EntryNumber, Index, ResourceId, ServerId, SessionId, Term};

pub(crate) fn frames() -> Vec<(&'static str, Frame)> {
    let hello = Hello { role: Role::Peer, feature_level: 5, ..Hello::of_client(None, BootNonce(7)) };
    let mut client = RelayedClient::default();
    (client.peer, client.remote) = (Some("p".into()), "h:1".into());
    (client.token, client.earlier_relays) = (Some(AccessToken::new("t")), 1);
    let (cluster, process) = (Some(ClusterId(7)), Some(BootNonce(8)));
    let plate = Nameplate { name: Some("a".into()), cluster, process, outnumbered_by: None };
    let opening = [Frame::Nameplate(plate), Frame::RelayHello(hello), Frame::RelayedClient(client)];
    let mut frames = Vec::from(opening.map(|frame| ("before the handshake", frame)));
    frames.extend(server_messages().into_iter().map(|message| ("server", Frame::Server(message))));
    frames.extend(autopilot().map(|message| ("autopilot", Frame::Server(ServerMessage::Autopilot(message)))));
    frames.extend(requests().map(|request| ("request", Frame::Request(request))));
    frames.extend(responses().map(|response| ("response", Frame::Response(response))));
    frames.extend(setups().map(|setup| ("setup", Frame::Response(ClientResponse::Setup(setup.into())))));
    frames
}

fn server_messages() -> Vec<ServerMessage> {
    let (index, first) = (Index(9), ResourceId(2));
    let checksums = vec![Checksum { resource: ResourceId(3), value: 7, is_own: true }];
    let page = Some(Page { checksums, has_more: false });
    let mut messages = vec![
        ServerMessage::Resignation(Resignation::new(Term(300), ElectionCause::SlowDisk)),
        ServerMessage::QueryCount(QueryCount::new(SessionId(7), 9)),
        ServerMessage::ChecksumRequest(ChecksumRequest { index, first, version: "v".into() }),
        ServerMessage::ChecksumReport(ChecksumReport { index, first, program: 4, since: Index(5), page }),
        ServerMessage::ReadIndexRequest(ReadIndexRequest { number: 3, commit: index }),
        ServerMessage::ReadIndexReply(ReadIndexReply { number: 3, index: Some(index) }),
    ];
    use Reach::{Confirmed, OtherServer, Pending, Unreachable, WrongCertificate};
    for reach in [Pending, Confirmed, Unreachable, OtherServer, WrongCertificate] {
        let (server, process, address) = (ServerId(2), BootNonce(7), "a".into());
        let report = AddressReport { server, process, address, reach, uses_recorded_address: true };
        messages.push(ServerMessage::AddressReport(report));
    }
    messages
}

fn autopilot() -> [Message; 8] {
    let profile = |intent| Profile { voters: 3, zone: "z".into(), intent };
    let disks = |allows_mixed| Some(Disks { is_ephemeral: true, lasting: vec![ServerId(7)], allows_mixed });
    let discovery =
        Discovery { address: "a".into(), voters: 5, expects_cluster: true, known: vec!["b".into()] };
    [
        Message::Profile(profile(Intent::Leave), None),
        Message::Profile(profile(Intent::Stay), disks(true)),
        Message::Profile(profile(Intent::Stay), disks(false)),
        Message::Release,
        Message::Discover("a".into()),
        Message::Discovered(discovery),
        Message::ListIsFull(ServerId(7)),
        Message::AllPersistent,
    ]
}

fn requests() -> [ClientRequest; 12] {
    let mut client = Introduction::default();
    (client.program, client.host, client.pid) = ("p".into(), "h".into(), Some(300));
    (client.version, client.label) = ("1".into(), "l".into());
    [
        ClientRequest::Introduction(client.into()),
        ClientRequest::Relay(Destination::Leader),
        ClientRequest::Relay(Destination::Member("a:1".into())),
        ClientRequest::Relay(Destination::Newcomer("a:1".into())),
        ClientRequest::Spare,
        ClientRequest::Setup,
        ClientRequest::Upgrade(UpgradeAction::Status),
        ClientRequest::Upgrade(UpgradeAction::Hold(Hold::For(Duration::from_secs(9)))),
        ClientRequest::Upgrade(UpgradeAction::Hold(Hold::UntilFinished)),
        ClientRequest::Upgrade(UpgradeAction::Finish),
        ClientRequest::BackupReport,
        ClientRequest::Skip(EntryNumber(300)),
    ]
}

fn responses() -> [ClientResponse; 7] {
    let missing = MissingRight::new("a", Right::Read, "/b").with_right_to_change(Right::Own);
    let voters = vec![(ServerId(2), "a:1".into())];
    let (mut status, mut hold) = (UpgradeStatus::default(), HoldStatus::default());
    (hold.age, hold.is_from_setting) = (Duration::from_secs(3), true);
    (status.pending, status.waiting_for, status.hold) = (vec!["k".into()], vec!["a".into()], Some(hold));
    [
        ClientResponse::MissingRight(missing.into()),
        ClientResponse::Expelled(Expelled::new(SessionId(300), Expulsion::Ordered)),
        ClientResponse::Expelled(Expelled::new(SessionId(300), Expulsion::RevocationIgnored)),
        ClientResponse::RelayGranted,
        ClientResponse::Invitation(Invitation { term: Term(7), sessions: 300, voters }),
        ClientResponse::Announcement(Announcement { term: Term(7) }),
        ClientResponse::Upgrade(status.into()),
    ]
}

fn setups() -> [Setup; 5] {
    let mut plain = Setup::default();
    (plain.version, plain.levels) = ("1".into(), [("map".into(), 7)].into());
    plain.settings = [("a".into(), "b".into())].into();
    let (mut slow, mut differing) = (plain.clone(), plain.clone());
    slow.slow_calls = vec![SlowCall::default()];
    differing.differences = vec![Difference::default()];
    let (mut split, mut held) = (differing.clone(), differing.clone());
    split.sides = [("/".into(), vec![vec![ServerId(7)], vec![ServerId(8)]])].into();
    held.held_votes = vec![ServerId(7)];
    [plain, slow, differing, split, held]
}
