//! Tests the quota on the size of the state, and how a server reclaims space on a full volume.

use std::time::Duration;

use atomix_collections::legacy::map::MapState;
use atomix_collections::legacy::map::op::{Put, Remove};
use atomix_collections::queue::Queue;
use atomix_collections::queue::op::{Configure, Push};
use atomix_coordination::lock::Lock;
use atomix_coordination::semaphore::Semaphore;
use atomix_coordination::semaphore::op::SetPermits;
use atomix_engine::{Input, Options, SpaceTask};
use atomix_protocol::access::Limit;
use atomix_protocol::client::{BackupAnswer, BackupRequest, ClientRequest, ClientResponse, Consistency};
use atomix_protocol::codec::{self, Frame};
use atomix_protocol::envelope::{DeleteResource, Envelope, OpenReply, OpenResource, Sharing};
use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::session::{CommandHeader, SessionEntry};
use atomix_protocol::sizes::{ListSizes, SizesPage, Space};
use atomix_protocol::{EntryNumber, GroupId, InstanceId, LinkId, Sequence};
use atomix_resource::{Operation as _, Registry, Resource};
use atomix_session::{NotDone, SessionError};
use bytes::Bytes;

use crate::support::access_rules::{Open, opening};
use crate::support::client_rig::ClientRig;
use crate::support::single_server::client;
use crate::support::world::{Ending, World};

const VALUE: usize = 10_000;
const SECOND: Duration = Duration::from_secs(1);

/// Starts servers, and opens a map. Its kind does not count its bytes, so the servers measure it.
fn with_map(servers: usize, options: fn(&mut Options)) -> (World, Open) {
    let mut world = World::new(servers);
    world.options = options;
    world.machine =
        Some(|| Registry::new().with::<MapState>().with::<Lock>().with::<Semaphore>().with::<Queue>().into());
    world.start_all();
    let client = world.client(None);
    world.until("levels", |world| world.engine(0).table().levels().of(Lock::KIND) > 0);
    let map = world.open(client, MapState::KIND, "/map");
    (world, map)
}

fn put(map: Open, key: u8) -> Bytes {
    map.body(&Put { key: vec![key].into(), value: vec![key; VALUE].into() })
}

fn fill(world: &mut World, map: Open, keys: u8) {
    for key in 0..keys {
        world.command(map.client, put(map, key)).expect("room");
    }
    world.run(2 * SECOND);
}

fn remove(world: &mut World, map: Open, key: u8) {
    world.call(map, &Remove { key: vec![key].into() }).expect("an entry");
}

fn delete(world: &mut World, client: usize) {
    let delete = Envelope::Delete(DeleteResource { path: "/map".into(), force: false });
    world.command(client, delete.encode()).expect("deleted");
}

fn refusal(reason: NotDone) -> Ending {
    Err(SessionError::NotDone(reason))
}

fn reclaims(world: &World, server: usize) -> usize {
    world.servers[server].disk.space_tasks.iter().filter(|task| **task == SpaceTask::Reclaim).count()
}

fn tight(headroom: u64) -> Input {
    let mut space = Space::default();
    space.free = 1 << 20;
    space.headroom = headroom;
    space.is_tight = true;
    Input::Space(space)
}

#[test]
fn d10_a_burst_exceeds_the_quota_by_one_command_at_most() {
    let (mut world, map) = with_map(3, |options| options.limits = [(Limit::StateBytes, 55_000)].into());
    let sequences: Vec<u64> = (0..20).map(|key| world.begin(map.client, put(map, key))).collect();
    let endings: Vec<Ending> = sequences.iter().map(|sequence| world.ending(map.client, *sequence)).collect();
    assert!(endings[..6].iter().all(Result::is_ok), "{endings:?}");
    // This client lets no call wait.
    let refusals = [NotDone::Busy, NotDone::OverQuota].map(refusal);
    assert!(endings[6..].iter().all(|ending| refusals.contains(ending)), "{endings:?}");
    world.run(SECOND);
    assert_eq!(world.command(map.client, put(map, 0)), refusal(NotDone::OverQuota));
    assert_eq!(world.counter("state_quota_bytes"), 55_000);
    assert!((60_000..61_000).contains(&world.counter("state_bytes")));
    assert!(world.counter("max_state_bytes_refusals_total") >= 1);
}

/// Each item has a few bytes in its command, and hundreds in memory.
#[test]
fn d10_a_burst_of_small_items_exceeds_the_memory_quota_by_one_command_at_most() {
    let (mut world, map) = with_map(3, |options| options.limits = [(Limit::StateMemory, 20_000)].into());
    let queue = world.open(map.client, Queue::KIND, "/queue");
    let push = queue.body(&Push { value: Bytes::new() });
    let sequences: Vec<u64> = (0..60).map(|_| world.begin(map.client, push.clone())).collect();
    sequences.iter().for_each(|sequence| _ = world.ending(map.client, *sequence));
    let refused = (0..60).map(|_| world.command(map.client, push.clone())).find(Result::is_err);
    assert_eq!(refused, Some(refusal(NotDone::OverQuota)));
    assert!((20_000..21_000).contains(&world.counter("state_memory_bytes")));
    assert!(world.counter("state_bytes") < 2_000);
    assert!(world.counter("max_state_memory_refusals_total") >= 1);
    assert_eq!(world.counter("max_state_bytes_refusals_total"), 0);
}

#[test]
fn d9_a_small_state_gets_a_snapshot_on_a_volume_without_a_free_byte() {
    let (mut world, map) = with_map(1, |_| {});
    fill(&mut world, map, 1);
    world.step(0, Input::Space(Space::default()));
    world.step(0, Input::Room(false));
    world.until("space", |world| reclaims(world, 0) == 1);
}

/// In etcd, an alarm stays until an operator has compacted, defragmented and disarmed (etcd 9992, 14267).
#[test]
fn d10_at_the_quota_clients_read_lock_and_remove_and_writes_then_go_on() {
    let (mut world, map) = with_map(3, |options| options.limits = [(Limit::StateBytes, 25_000)].into());
    fill(&mut world, map, 3);
    assert_eq!(world.command(map.client, put(map, 9)), refusal(NotDone::OverQuota));
    let other = world.client(None);
    assert_eq!(world.command(other, opening(MapState::KIND, "/new")), refusal(NotDone::OverQuota));
    world.open(other, Lock::KIND, "/lock");
    // An instance that is not open yet may become one of this map.
    let guessed = Open { client: other, instance: InstanceId(u64::MAX) };
    let small = guessed.body(&Put { key: Bytes::new(), value: Bytes::new() });
    assert_eq!(world.command(other, small), refusal(NotDone::OverQuota));
    let same = world.open(other, MapState::KIND, "/map");
    let answer = world.query(other, ListSizes::new("/map", "").encode(), Consistency::Linearizable);
    let page = SizesPage::decode(&answer.expect("an answer").body).expect("a page");
    assert_eq!((page.resources.len(), page.resources[0].entries), (1, 3));
    remove(&mut world, same, 0);
    world.run(SECOND);
    world.command(map.client, put(map, 9)).expect("room");
}

#[test]
fn d9_a_deletion_passes_on_full_disks_and_each_server_gives_the_space_back() {
    let (mut world, map) = with_map(3, |_| {});
    fill(&mut world, map, 10);
    let leader = world.leader().expect("a leader");
    for server in [1, 2, 0].map(|offset| (leader + offset) % 3) {
        world.step(server, Input::Room(false));
        world.run(SECOND / 5);
    }
    assert_eq!(world.command(map.client, put(map, 11)), refusal(NotDone::Full));
    let operator = world.client(None);
    delete(&mut world, operator);
    world.until("space", |world| (0..3).all(|server| reclaims(world, server) == 1));
    for server in &world.servers {
        assert_eq!(server.disk.space_tasks, [SpaceTask::PrepareReclaim, SpaceTask::Reclaim]);
        assert!(server.disk.snapshot.as_ref().is_some_and(|(meta, _)| meta.size < VALUE as u64 / 2));
        assert!(server.disk.entries.iter().all(|entry| entry.payload.len() < VALUE), "the log keeps a tail");
    }
}

#[test]
fn d9_space_returns_after_a_large_deletion_and_not_after_a_small_one() {
    let (mut world, map) = with_map(1, |options| options.snapshot_log_bytes = 200_000);
    fill(&mut world, map, 10);
    remove(&mut world, map, 0);
    world.run(10 * SECOND);
    assert_eq!((world.status(0).counters.snapshots_taken, world.servers[0].disk.memory_releases), (0, 0));
    delete(&mut world, map.client);
    world.run(10 * SECOND);
    assert_eq!((world.status(0).counters.snapshots_taken, reclaims(&world, 0)), (1, 1));
    assert_eq!(world.servers[0].disk.memory_releases, 1);
}

#[test]
fn d9_a_snapshot_without_room_is_followed_by_one_of_the_smaller_state() {
    let (mut world, map) = with_map(1, |options| options.snapshot_log_bytes = 50_000);
    world.servers[0].disk.snapshot_room = Some(20_000);
    fill(&mut world, map, 10);
    world.step(0, Input::Room(false));
    assert!(world.servers[0].disk.snapshot.is_none());
    delete(&mut world, map.client);
    world.until("space", |world| reclaims(world, 0) == 1);
}

#[test]
fn d9_storage_keeps_room_for_the_state_and_a_snapshot_comes_before_the_disk_is_full() {
    let (mut world, map) = with_map(1, |options| options.snapshot_log_bytes = 1 << 20);
    world.step(0, tight(75_000));
    fill(&mut world, map, 5);
    let kept = world.servers[0].disk.space_tasks.last();
    assert!(matches!(kept, Some(SpaceTask::KeepFree(50_000..70_000))), "{kept:?}");
    fill(&mut world, map, 5);
    assert_eq!(reclaims(&world, 0), 1);
}

#[test]
fn d9_clients_that_come_and_go_do_not_lock_an_operator_out() {
    // Room for four clients that read.
    let (mut world, _) = with_map(1, |options| options.snapshot_log_bytes = 16 << 10);
    world.step(0, tight(0));
    world.step(0, Input::Room(false));
    for _ in 0..12 {
        let client = world.client(None);
        world.session(client);
    }
}

/// Other files have filled the volume, so no snapshot gives room back.
#[test]
fn d9_clients_that_poll_leave_the_reserve_to_an_operator() {
    let polls: [fn(Open) -> Bytes; 3] = [
        |map| map.body(&Remove { key: Bytes::new() }),
        |_| opening(MapState::KIND, "/map"),
        // Each refusal is followed by a skip.
        |map| put(map, 0),
    ];
    for poll in polls {
        let (mut world, map) = with_map(1, |options| options.snapshot_log_bytes = 32 << 10);
        world.servers[0].disk.snapshot_room = Some(0);
        world.step(0, Input::Room(false));
        let before = world.status(0).last_index;
        let sequences: Vec<u64> = (0..40).map(|_| world.begin(map.client, poll(map))).collect();
        world.run(30 * SECOND);
        assert!(world.status(0).last_index.since(before) < 20);
        let operator = world.client(None);
        let same = world.open(operator, MapState::KIND, "/map");
        world.command(operator, same.body(&Remove { key: Bytes::new() })).expect("room");
        delete(&mut world, operator);
        world.step(0, Input::Room(true));
        let _ = world.ending(map.client, sequences[39]);
    }
}

#[test]
fn d10_a_large_state_is_measured_after_many_changes_or_a_long_time() {
    let (mut world, map) = with_map(1, |_| {});
    fill(&mut world, map, 120);
    let before = world.counter("state_bytes");
    remove(&mut world, map, 0);
    world.run(10 * SECOND);
    assert_eq!(world.counter("state_bytes"), before);
    world.run(60 * SECOND);
    assert!(world.counter("state_bytes") < before);
    for key in 120..130 {
        world.command(map.client, put(map, key)).expect("room");
    }
    world.run(2 * SECOND);
    assert!(world.counter("state_bytes") > before);
}

#[test]
fn d10_settings_that_would_outlast_their_session_count_as_data() {
    let (mut world, map) = with_map(1, |options| options.limits = [(Limit::StateBytes, 5_000)].into());
    fill(&mut world, map, 1);
    let configuration = Bytes::from_static(&[1, 3]);
    let open = OpenResource {
        path: "/permits".into(),
        kind: Semaphore::KIND.into(),
        configuration,
        sharing: Sharing::Own,
    };
    let reply = world.command(map.client, Envelope::Open(open).encode()).expect("opened");
    let Ok(OpenReply::Opened { instance, .. }) = codec::from_bytes(&reply.body) else { panic!("{reply:?}") };
    let set = Open { client: map.client, instance }.body(&SetPermits { permits: 5 });
    assert_eq!(world.command(map.client, set), refusal(NotDone::OverQuota));
    assert!(
        !<<Queue as Resource>::Operations as atomix_resource::Operations<Queue>>::FLAGGED
            .without_data
            .contains(&Configure::NUMBER)
    );
}

pub(crate) fn ask(world: &mut World, link: LinkId, request: BackupRequest) -> (BackupAnswer, Bytes) {
    let mut frames = world.go_on(link, &[Frame::Request(ClientRequest::Backup(request))]).into_iter();
    let answer = frames.find_map(|frame| match frame {
        Frame::Response(ClientResponse::Backup(answer, bytes)) => Some((answer, bytes)),
        _ => None,
    });
    answer.expect("an answer")
}

pub(crate) fn begin_backup(world: &mut World, link: LinkId) -> SnapshotMeta {
    let index = world.engine(0).table().applied_number();
    let meta = (0..5).find_map(|_| match ask(world, link, BackupRequest::Begin(index)).0 {
        BackupAnswer::Begins(meta) => Some(meta),
        _ => None,
    });
    meta.expect("a backup")
}

#[test]
fn d9_a_snapshot_stays_while_a_backup_reads_it_unless_the_disk_is_full() {
    for becomes_full in [false, true] {
        let (mut world, map) = with_map(1, |options| options.snapshot_log_bytes = 200_000);
        fill(&mut world, map, 10);
        let (link, _) = world.exchange(None, &[Frame::Hello(client(None))]);
        let first = begin_backup(&mut world, link);
        delete(&mut world, map.client);
        world.run(SECOND);
        assert_ne!(begin_backup(&mut world, link).last, first.last);
        world.run(20 * SECOND);
        assert_eq!(reclaims(&world, 0), 0);
        if becomes_full {
            world.step(0, Input::Room(false));
        }
        world.run(if becomes_full { SECOND } else { 15 * SECOND });
        assert_eq!(reclaims(&world, 0), 1);
    }
}

#[test]
fn d9_a_backup_needs_no_room_on_the_disk() {
    let (mut world, map) = with_map(1, |options| options.raft.snapshot_chunk_bytes = 8_000);
    fill(&mut world, map, 3);
    world.servers[0].disk.snapshot_room = Some(0);
    let (link, _) = world.exchange(None, &[Frame::Hello(client(None))]);
    let meta = begin_backup(&mut world, link);
    let mut read = Vec::new();
    while (read.len() as u64) < meta.size {
        let (_, part) = ask(&mut world, link, BackupRequest::Read(meta.last, read.len() as u64));
        assert!(!part.is_empty());
        read.extend(part);
    }
    assert!(read.len() > 3 * VALUE && world.servers[0].disk.snapshot.is_none());
    assert_eq!(crate::support::disk::checksum(&read), meta.checksum);
    assert!(ask(&mut world, link, BackupRequest::Read(meta.last, u64::MAX)).1.is_empty());
}

/// Near a quota, clients send their refused commands again. The log would keep each such buffer for one command.
#[test]
fn the_log_keeps_no_receive_buffer_alive() {
    let mut rig = ClientRig::new(|_| {});
    let user = rig.open();
    let header = CommandHeader {
        session: user.session,
        sequence: Sequence(1),
        lowest_unanswered: Sequence(1),
        acknowledged_event: EntryNumber::ZERO,
    };
    let command = ClientRequest::Command(SessionEntry::Command(header, "a".into()).encode());
    let received = Frame::Request(command).encode(GroupId::DEFAULT);
    let before = rig.last_index();
    rig.server.step(Input::Frames(user.link, vec![received.clone()]));
    rig.work();
    assert_eq!(rig.last_index(), before + 1);
    assert!(received.is_unique());
}
