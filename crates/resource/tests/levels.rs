//! Tests the feature versions (levels) of resource types (M2, M3).
//!
//! Every replica must reject operations above the enabled version. A replica must stop if its binary doesn't
//! support an operation at or below that version.

use crate::desk::Desk;
use atomix_protocol::envelope::{self, Envelope, OpenReply, OpenResource, OperationStatus, Sharing};
use atomix_protocol::{ClusterTime, Index, InstanceId, Sequence, SessionId, codec};
use atomix_resource::{Registry, Resource};
use atomix_session::{
    Context, KindLevel, Levels, Published, QueryContext, StateMachine, TRANSACTIONS, Timers,
};
use bytes::Bytes;

const SESSION: SessionId = SessionId(1);

/// A replica with its binary and the committed levels.
struct Replica {
    registry: Registry,
    levels: Levels,
    timers: Timers,
    index: u64,
}

impl Replica {
    /// Creates a replica whose binary knows the operations of a desk up to `known`. The committed level is
    /// `level`.
    fn new(known: u16, level: u16) -> Self {
        let levels = [KindLevel { kind: Desk::KIND.into(), level }].into_iter().collect();
        let registry = Registry::new().with::<Desk>().as_of(Desk::KIND, known);
        Replica { registry, levels, timers: Timers::default(), index: 0 }
    }

    fn apply(&mut self, command: &Bytes) -> Bytes {
        self.index += 1;
        let mut published = Published::default();
        let mut cx = Context::new(
            Index(self.index),
            ClusterTime(0),
            Some(SESSION),
            Sequence(self.index),
            &self.levels,
            &mut self.timers,
            &mut published,
        );
        self.registry.apply(&mut cx, command)
    }

    fn open(&mut self) -> OpenReply {
        let path = "/desk".into();
        let kind = Desk::KIND.into();
        let configuration = Bytes::new();
        let open = Envelope::Open(OpenResource { path, kind, configuration, sharing: Sharing::Own });
        codec::from_bytes(&self.apply(&open.encode())).expect("a reply to an opening")
    }

    /// Applies a command without a body to the instance that the first entry opened. Returns the status of
    /// the reply.
    fn operate(&mut self, number: u16) -> OperationStatus {
        let operation = envelope::Operation { instance: InstanceId(1), number };
        let reply = self.apply(&Envelope::Operation(operation, Bytes::new()).encode());
        codec::take_from_bytes(&reply).expect("a status").0
    }

    /// Sends a query in the same way.
    fn ask(&self, number: u16) -> OperationStatus {
        let operation = envelope::Operation { instance: InstanceId(1), number };
        let index = Index(self.index);
        let time = ClusterTime(0);
        let levels = &self.levels;
        let cx = QueryContext { index, time, session: SESSION, levels };
        let reply = self.registry.query(&cx, &Envelope::Operation(operation, Bytes::new()).encode());
        codec::take_from_bytes(&reply).expect("a status").0
    }

    fn snapshot(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.registry.snapshot().write_to(&mut out).expect("memory takes everything");
        out
    }
}

#[test]
fn a_kind_without_a_level_is_never_opened() {
    for known in [0, 3, u16::MAX] {
        let mut replica = Replica::new(known, 0);
        let empty = replica.snapshot();
        assert_eq!(replica.open(), OpenReply::UnknownKind);
        assert_eq!(replica.snapshot(), empty);
    }
}

// Rule: M3
#[test]
fn all_binaries_refuse_operations_above_the_level() {
    let mut old = Replica::new(3, 3);
    let mut new = Replica::new(u16::MAX, 3);
    for replica in [&mut old, &mut new] {
        assert!(matches!(replica.open(), OpenReply::Opened { .. }));
        assert_eq!(replica.operate(3), OperationStatus::Ok);
        assert_eq!(replica.operate(4), OperationStatus::UnknownOperation);
        assert_eq!(replica.operate(u16::MAX), OperationStatus::UnknownOperation);
    }
    assert_eq!(old.snapshot(), new.snapshot());
    new.levels.raise(Desk::KIND.into(), 5);
    assert_ne!(new.operate(4), OperationStatus::UnknownOperation);
}

#[test]
fn rule_m2_queries_above_the_level_are_refused_too() {
    let mut old = Replica::new(31, 31);
    let mut new = Replica::new(u16::MAX, 31);
    for replica in [&mut old, &mut new] {
        replica.open();
        assert_eq!(replica.ask(32), OperationStatus::UnknownOperation);
    }
    new.levels.raise(Desk::KIND.into(), 32);
    assert_eq!(new.ask(32), OperationStatus::Ok);
}

#[test]
fn a_binary_that_lacks_a_committed_query_refuses_it() {
    let mut replica = Replica::new(31, 32);
    replica.open();
    assert_eq!(replica.ask(32), OperationStatus::UnknownOperation);
}

// Rule: M2
#[test]
#[should_panic(expected = "log entry 2 uses operation 4 of a test/desk. The cluster has enabled 5 \
                operations for that type, but this binary supports only 3")]
fn a_binary_that_lacks_a_committed_operation_stops() {
    let mut replica = Replica::new(3, 5);
    replica.open();
    replica.operate(4);
}

#[test]
#[should_panic(expected = "log entry 1 opens a resource of type test/desk (level 5), but this binary \
                doesn't include")]
fn a_binary_that_lacks_a_committed_kind_stops() {
    Replica::new(0, 5).open();
}

fn opening(kind: &str, path: &str, configuration: &'static [u8]) -> Bytes {
    let configuration = Bytes::from_static(configuration);
    let open = OpenResource { path: path.into(), kind: kind.into(), configuration, sharing: Sharing::Shared };
    Envelope::Open(open).encode()
}

#[test]
fn m2_a_leader_logs_no_opening_that_stops_all_replicas() {
    let registry = Registry::new().with::<Desk>();
    let mut levels = registry.further_levels();
    levels.push(KindLevel { kind: atomix_session::LEADERSHIPS.into(), level: 1 });
    let mut replica = Replica { registry, levels: levels.iter().cloned().collect(), ..Replica::new(1, 1) };
    let commands =
        levels.iter().flat_map(|level| [&b""[..], &[0, 0]].map(|body| opening(&level.kind, "/a", body)));
    let admitted: Vec<_> = commands.filter(|command| replica.registry.admits(SESSION, command)).collect();
    assert!(!admitted.is_empty() && admitted.len() < 2 * levels.len());
    for command in admitted {
        replica.apply(&command);
    }
}

#[test]
fn m7_an_earlier_replica_refuses_a_transaction_alike_or_stops() {
    let replica = |is_earlier: bool, level| {
        let registry = Registry::new().with::<Desk>().as_of(TRANSACTIONS, u16::from(!is_earlier));
        let levels = [KindLevel { kind: TRANSACTIONS.into(), level }].into_iter().collect();
        Replica { registry, levels, ..Replica::new(1, 1) }
    };
    // Without conditions and effects.
    let transaction = |path| opening(TRANSACTIONS, path, &[0, 0]);
    for (level, path) in [(0, "/a"), (1, "no path")] {
        assert_eq!(
            replica(true, level).apply(&transaction(path)),
            replica(false, level).apply(&transaction(path))
        );
    }
    assert_eq!(replica(false, 1).apply(&transaction("/a"))[..], [61, 0, 0]);
    assert!(std::panic::catch_unwind(|| replica(true, 1).apply(&transaction("/a"))).is_err());
}
