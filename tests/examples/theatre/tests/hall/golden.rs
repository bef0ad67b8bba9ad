//! Checks the exact bytes that the hall sends over the network and stores on disk. These must never change.

use std::sync::Arc;

use atomix_resource::{
    Bytes, Handle, Registry, Resource, ResourceHandle, SessionId, Sharing, Slice, StateMachine, TimerId,
};
use atomix_session::{Context, KindLevel, QueryContext, RestoreError, SnapshotSource};
use atomix_testkit::loopback::{Loopback, ready};
use parking_lot::Mutex;

use super::{DistributedHall, Duration, Hall, registry};

/// A registry that records the commands and queries of clients, each with its reply.
struct Recorder {
    registry: Registry,
    calls: Arc<Mutex<Vec<(Bytes, Bytes)>>>,
}

impl StateMachine for Recorder {
    fn apply(&mut self, cx: &mut Context<'_>, command: &Bytes) -> Bytes {
        let reply = self.registry.apply(cx, command);
        self.calls.lock().push((command.clone(), reply.clone()));
        reply
    }

    fn query(&self, cx: &QueryContext<'_>, query: &Bytes) -> Bytes {
        let answer = self.registry.query(cx, query);
        self.calls.lock().push((query.clone(), answer.clone()));
        answer
    }

    fn session_ended(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        self.registry.session_ended(cx, session)
    }

    fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        self.registry.timer_fired(cx, timer);
    }

    fn kinds(&self) -> Vec<KindLevel> {
        self.registry.kinds()
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        self.registry.snapshot()
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        self.registry.restore(snapshot)
    }
}

/// Bytes as text. Those that are no ASCII character are in hexadecimal.
fn text(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

#[test]
fn golden_bytes_of_operations_replies_and_events() {
    let calls = Arc::default();
    let recorder: Box<dyn StateMachine> =
        Box::new(Recorder { registry: registry(), calls: Arc::clone(&calls) });
    let cluster = Loopback::new(recorder);
    let handle = ready(Handle::<Hall>::open(&cluster.session(), "/hall", &(), Sharing::Shared)).unwrap();
    let events = Arc::new(Mutex::new(Vec::new()));
    let recorded = events.clone();
    let record = move |_, event: &Bytes| recorded.lock().push(text(event));
    let _events = handle.session().events(handle.instance(), Box::new(record));
    let hall = DistributedHall::from_handle(handle);
    ready(hall.hold(7)).unwrap();
    ready(hall.buy(8, "Ada".into())).unwrap();
    ready(hall.buyer(7)).unwrap();
    cluster.advance(Duration::from_secs(120));

    // The first byte is the same for all operations. The next two are the instance and the number.
    let calls: Vec<_> = calls.lock().iter().map(|(call, reply)| (text(&call[1..]), text(reply))).collect();
    let calls: Vec<_> = calls.iter().skip(1).map(|(call, reply)| (call.as_str(), reply.as_str())).collect();
    let expected = [
        (r"\x02\x01\x81\xa4seat\x07", r"\x00\xc3"),
        (r"\x02\x02\x82\xa4seat\x08\xa4name\xa3Ada", r"\x00\xc2"),
        (r"\x02\x03\x81\xa4seat\x07", r"\x00\xc0"),
    ];
    assert_eq!(calls, expected);
    assert_eq!(*events.lock(), [r"\x81\xa4seat\x07"]);
}

#[test]
fn golden_bytes_of_a_state() {
    let cluster = Loopback::new(registry());
    let hall = ready(DistributedHall::open(&cluster.session(), "/hall")).unwrap();
    ready(hall.hold(7)).unwrap();
    ready(hall.hold(8)).unwrap();
    ready(hall.buy(8, "Ada".into())).unwrap();
    let snapshot = cluster.snapshot_and_restore(registry());
    let find = |bytes: &[u8]| snapshot.windows(bytes.len()).position(|found| found == bytes).unwrap();
    let state = snapshot.slice(find(b"\x83\xa4held")..find(b"\xa3Ada") + 4);
    let expected = [
        r"\x83\xa4held\x81\x07\x83\xa7session\x01\xa8instance\x02\xa8sequence\x02",
        r"\xa5until\x83\xa9deadlines\x82\x07\xce\x00\x01\xd4\xc0\x08\xce\x00\x01\xd4\xc0",
        r"\xa5timer\x92\x00\xce\x00\x01\xd4\xc0\xa5fired\xc0",
        r"\xa4sold\x81\x08\xa3Ada",
    ];
    assert_eq!(text(&state), expected.concat());
    assert!(Hall::restore(1, &state).is_ok());
}
