//! Tests `Links`, which manages many connections and identifies each by a number.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use atomix_transport::{
    Connection, DelegatedWrites, FrameSender, LinkEvent, LinkLimits, Links, Listener, MemoryNetwork,
    Transport, TransportError, report_busy,
};
use bytes::Bytes;

const LINK: u64 = 1;

fn limits() -> LinkLimits {
    LinkLimits { linger: Duration::from_secs(10), ..LinkLimits::default() }
}

/// A dialled link, and the other end of it as a bare connection.
async fn dialed(limits: LinkLimits) -> (Links, Connection) {
    let network = MemoryNetwork::new();
    let mut listener = network.listen("there").await.expect("free");
    let mut links = Links::new(Arc::new(network), limits);
    links.dial(LINK, "there");
    let far = listener.accept().await.expect("dialled");
    assert!(matches!(links.next().await, LinkEvent::Dialed(LINK)));
    (links, far)
}

async fn receive(connection: &mut Connection, count: usize) -> Vec<Bytes> {
    let mut frames = Vec::new();
    while frames.len() < count {
        assert_eq!(connection.receiver.receive(&mut frames).await, Ok(true));
    }
    frames
}

#[tokio::test]
async fn a_link_to_an_address_without_a_server_closes() {
    let mut links = Links::new(Arc::new(MemoryNetwork::new()), limits());
    links.dial(LINK, "there");
    let event = links.next().await;
    assert!(matches!(event, LinkEvent::Closed(LINK, TransportError::Unreachable { .. })), "{event:?}");
    assert!(links.try_next().is_none());
}

const BUSY_WAIT: Duration = Duration::from_secs(60);

/// Reports two waits, and then falls silent.
struct Busy;

#[async_trait::async_trait]
impl Transport for Busy {
    async fn connect(&self, _: &str) -> Result<Connection, TransportError> {
        report_busy(BUSY_WAIT);
        tokio::time::sleep(BUSY_WAIT).await;
        report_busy(BUSY_WAIT);
        std::future::pending().await
    }

    async fn listen(&self, _: &str) -> Result<Box<dyn Listener>, TransportError> {
        unreachable!("the test only dials")
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_dial_is_reported_and_times_out_only_after_its_last_wait() {
    let mut links = Links::new(Arc::new(Busy), limits());
    links.dial(LINK, "there");
    tokio::time::sleep(BUSY_WAIT / 2).await;
    assert!(matches!(Vec::from_iter(links.busy_dials())[..], [(LINK, rest)] if !rest.is_zero()));
    assert_eq!(links.busy_dials().count(), 0);
    assert!(tokio::time::timeout(BUSY_WAIT * 3 / 2, links.next()).await.is_err());
    assert!(matches!(links.next().await, LinkEvent::Closed(LINK, _)));
    assert_eq!(Vec::from_iter(links.busy_dials()), [(LINK, Duration::ZERO)]);
}

#[tokio::test]
async fn frames_leave_with_the_flush_in_order() {
    let (mut links, mut far) = dialed(limits()).await;
    for text in ["a", "b", "c"] {
        links.send(LINK, text.into());
    }
    links.flush();
    assert_eq!(receive(&mut far, 3).await, ["a", "b", "c"]);
}

#[tokio::test(start_paused = true)]
async fn frames_behind_a_blocked_write_leave_without_a_further_flush() {
    let (mut links, mut far) = dialed(limits()).await;
    // More batches than the network takes at once.
    for _ in 0..1_000 {
        links.send(LINK, "frame".into());
        links.flush();
    }
    tokio::select! {
        _ = receive(&mut far, 1_000) => {}
        event = links.next() => panic!("{event:?}"),
        () = tokio::time::sleep(Duration::from_secs(1)) => panic!("frames behind a blocked write stay queued"),
    }
}

#[tokio::test]
async fn the_other_end_closing_is_the_last_event() {
    let (mut links, mut far) = dialed(limits()).await;
    far.sender.send(&mut vec!["last".into()]).await.expect("the link stands");
    drop(far);
    assert!(matches!(links.next().await, LinkEvent::Frames(LINK, frames) if frames == ["last"]));
    assert!(matches!(links.next().await, LinkEvent::Closed(LINK, TransportError::Lost(_))));
    links.send(LINK, "into nothing".into());
    links.flush();
    assert!(links.try_next().is_none());
}

#[tokio::test]
async fn closing_delivers_what_was_sent_even_to_a_slow_reader() {
    let (mut links, mut far) = dialed(limits()).await;
    // More batches than the network takes at once, so that a task has to finish.
    for number in 0..1_000_u32 {
        links.send(LINK, Bytes::copy_from_slice(&number.to_le_bytes()));
        links.flush();
    }
    links.close(LINK);
    let frames = receive(&mut far, 1_000).await;
    assert!(frames.iter().zip(0_u32..).all(|(frame, number)| frame[..] == number.to_le_bytes()));
    assert_eq!(far.receiver.receive(&mut Vec::new()).await, Ok(false));
    assert!(links.try_next().is_none(), "nothing is reported of a link that was closed");
}

#[tokio::test]
async fn what_waits_beyond_the_bound_closes_the_link() {
    let (mut links, _far) = dialed(LinkLimits { queued_bytes: 10_000, ..limits() }).await;
    let mut sent = 0;
    let closed = loop {
        links.send(LINK, Bytes::from_static(&[0; 100]));
        links.flush();
        sent += 100;
        if let Some(event) = links.try_next() {
            break event;
        }
        assert!(sent < 10_000_000, "never closed");
    };
    assert!(matches!(closed, LinkEvent::Closed(LINK, TransportError::Lost(_))), "{closed:?}");
}

#[tokio::test]
async fn a_link_closed_while_dialling_never_stands() {
    let network = MemoryNetwork::new();
    let mut listener = network.listen("there").await.expect("free");
    let mut links = Links::new(Arc::new(network), limits());
    links.dial(LINK, "there");
    let mut far = listener.accept().await.expect("dialled");
    links.close(LINK);
    let closed = tokio::select! {
        closed = async { far.receiver.receive(&mut Vec::new()).await } => closed,
        event = links.next() => panic!("{event:?}"),
    };
    assert_eq!(closed, Ok(false));
}

#[tokio::test]
async fn connections_beyond_the_limit_are_dropped() {
    let network: Arc<dyn Transport> = Arc::new(MemoryNetwork::new());
    let mut links = Links::new(network.clone(), LinkLimits { links: 1, ..limits() });
    links.serve(network.listen("here").await.expect("free"));
    let mut first = network.connect("here").await.expect("listening");
    let LinkEvent::Accepted(connection) = links.next().await else { panic!("somebody connected") };
    links.adopt(LINK, connection);
    let mut second = network.connect("here").await.expect("listening");
    first.sender.send(&mut vec!["hello".into()]).await.expect("the link stands");
    assert!(matches!(links.next().await, LinkEvent::Frames(LINK, _)));
    let turned_away = async {
        tokio::select! {
            closed = async { second.receiver.receive(&mut Vec::new()).await } => closed,
            event = links.next() => panic!("{event:?}"),
        }
    };
    assert_eq!(turned_away.await, Ok(false));
    assert_eq!(counter(&links, "connections_dropped_total"), 1);
}

#[tokio::test]
async fn dropping_the_links_ends_them() {
    let (links, mut far) = dialed(limits()).await;
    drop(links);
    assert_eq!(far.receiver.receive(&mut Vec::new()).await, Ok(false));
}

#[tokio::test]
async fn closing_all_waits_for_the_last_frames() {
    let (mut links, mut far) = dialed(limits()).await;
    links.send(LINK, "bye".into());
    let far_end = tokio::spawn(async move { receive(&mut far, 1).await });
    links.close_all().await;
    assert_eq!(far_end.await.expect("no panic"), ["bye"]);
}

/// Records its number when a write begins. Each write takes `time`.
struct Slow {
    link: u64,
    time: Duration,
    writes: Arc<Mutex<Vec<u64>>>,
}

#[async_trait::async_trait]
impl FrameSender for Slow {
    async fn send(&mut self, frames: &mut Vec<Bytes>) -> Result<(), TransportError> {
        self.writes.lock().expect("no panic").push(self.link);
        tokio::time::sleep(self.time).await;
        frames.clear();
        Ok(())
    }
}

/// Returns the links 0 to 3 whose writes take some seconds, their other ends, and the order of their writes.
async fn adopted(seconds: u64) -> (Links, Vec<Connection>, Arc<Mutex<Vec<u64>>>) {
    let network = MemoryNetwork::new();
    let mut listener = network.listen("here").await.expect("free");
    let mut links = Links::new(Arc::new(network.clone()), limits());
    let mut far = Vec::new();
    let writes = Arc::default();
    for link in 0..4 {
        far.push(network.connect("here").await.expect("listening"));
        let sender = Box::new(Slow { link, time: Duration::from_secs(seconds), writes: Arc::clone(&writes) });
        let near = listener.accept().await.expect("connected");
        links.adopt(link, Connection { peer: Some(format!("peer {link}")), sender, ..near });
    }
    (links, far, writes)
}

/// Moves the paused clock. That happens only after all other tasks have come to rest.
async fn pass(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

async fn arrive(far: &mut Connection, count: u32) -> Vec<Bytes> {
    let frames: Vec<_> = (0..count).map(|number| Bytes::copy_from_slice(&number.to_le_bytes())).collect();
    far.sender.send(&mut frames.clone()).await.expect("the link stands");
    pass(1).await;
    frames
}

fn write(links: &mut Links, lengths: &[(u64, usize)]) {
    lengths.iter().for_each(|&(link, length)| links.send(link, vec![0; length].into()));
    links.flush();
}

fn closed(links: &mut Links) -> Vec<u64> {
    let link = |event| if let LinkEvent::Closed(link, _) = event { link } else { panic!("{event:?}") };
    std::iter::from_fn(|| links.try_next()).map(link).collect()
}

fn counter(links: &Links, name: &str) -> u64 {
    links.counters().find(|counter| counter.0 == name).expect("a counter").1
}

#[tokio::test(start_paused = true)]
async fn peers_and_bytes_are_known() {
    let (mut links, mut far, _) = adopted(0).await;
    assert_eq!((links.peer(2), links.peer(9)), (Some("peer 2"), None));
    write(&mut links, &[(0, 5), (1, 6)]);
    arrive(&mut far[0], 3).await;
    links.next().await;
    assert_eq!((counter(&links, "sent_bytes_total"), counter(&links, "received_bytes_total")), (11, 12));
}

#[tokio::test(start_paused = true)]
async fn preferred_links_are_read_and_written_first() {
    let (mut links, mut far, writes) = adopted(0).await;
    for far in &mut far {
        arrive(far, 1).await;
    }
    links.prefer(2);
    links.prefer(3);
    assert!(matches!(links.next().await, LinkEvent::Frames(2, _)));
    assert!(matches!(links.try_next(), Some(LinkEvent::Frames(3, _))));
    assert!(links.try_next_preferred().is_none());
    assert!(matches!(links.try_next(), Some(LinkEvent::Frames(0, _))));
    write(&mut links, &[(0, 1), (3, 1), (1, 1), (2, 1)]);
    assert_eq!(*writes.lock().expect("no panic"), [3, 2, 0, 1]);
    links.dial(9, "nowhere");
    links.prefer(9);
    pass(1).await;
    assert!(matches!(links.try_next_preferred(), Some(LinkEvent::Closed(9, _))));
}

/// Found with 10,000 clients that wrote at once: the replies of followers waited behind all their tasks.
// Threat: Clients starve consensus.
#[tokio::test(start_paused = true)]
async fn a_preferred_link_can_be_read_before_its_task_runs() {
    let (accepting, mut dialers, _) = adopted(0).await;
    for (mut links, mut far) in [(accepting, dialers.remove(LINK as usize)), dialed(limits()).await] {
        links.prefer(LINK);
        pass(1).await;
        far.sender.send(&mut vec![Bytes::from("early")]).await.expect("the link stands");
        assert!(links.try_next().is_none(), "the task has run already");
        links.read_preferred();
        assert!(matches!(links.try_next(), Some(LinkEvent::Frames(LINK, frames)) if frames == ["early"]));
        // The task still wakes up for later frames.
        let later = arrive(&mut far, 1).await;
        assert!(matches!(links.try_next(), Some(LinkEvent::Frames(LINK, frames)) if frames == later));
        drop(far);
        links.read_preferred();
        assert_eq!(closed(&mut links), [LINK]);
    }
}

#[tokio::test(start_paused = true)]
async fn events_stay_in_order_when_a_link_becomes_preferred() {
    let (mut links, mut far) = dialed(limits()).await;
    let mut sent = arrive(&mut far, 2_000).await;
    let LinkEvent::Frames(LINK, mut received) = links.next().await else { panic!("frames arrived") };
    links.prefer(LINK);
    sent.extend(arrive(&mut far, 1_000).await);
    drop(far);
    pass(1).await;
    while let LinkEvent::Frames(_, frames) = links.try_next_preferred().expect("the end comes last") {
        received.extend(frames);
    }
    assert!(received == sent && links.try_next().is_none());
}

#[tokio::test(start_paused = true)]
async fn busy_links_take_turns_with_short_events() {
    let (mut links, mut far, _) = adopted(0).await;
    let sent = [arrive(&mut far[0], 5_000).await, arrive(&mut far[1], 5_000).await];
    let mut received = [Vec::new(), Vec::new()];
    while received != sent {
        let LinkEvent::Frames(link, frames) = links.next().await else { panic!("frames arrived") };
        assert!(frames.len() <= 256);
        received[link as usize].extend(frames);
        assert!(received[0].len().abs_diff(received[1].len()) <= 512);
    }
}

// Threat: A client uses up memory.
#[tokio::test(start_paused = true)]
async fn above_the_budget_the_link_with_most_waiting_bytes_is_closed() {
    let (mut links, _far, _) = adopted(10).await;
    links.limit_waiting(1_000);
    write(&mut links, &[(0, 900)]);
    links.prefer(0);
    write(&mut links, &[(0, 5_000), (1, 300), (2, 500), (3, 200)]);
    assert!(closed(&mut links).is_empty());
    write(&mut links, &[(3, 1)]);
    assert!(closed(&mut links).is_empty(), "a short burst passes");
    pass(5).await;
    write(&mut links, &[(3, 1)]);
    assert_eq!(closed(&mut links), [2]);
    // A closed link and a finished write give their bytes back.
    links.close(3);
    pass(11).await;
    assert!(closed(&mut links).is_empty());
    write(&mut links, &[(1, 1_000)]);
    assert_eq!(counter(&links, "links_closed_not_reading_total"), 1);
    write(&mut links, &[(1, 3_100)]);
    assert_eq!(closed(&mut links), [1]);
}

// Threat: A client sends or reads slowly.
#[tokio::test(start_paused = true)]
async fn a_stalled_write_closes_an_ordinary_link_under_a_budget() {
    let (mut links, _far, _) = adopted(1_000).await;
    write(&mut links, &[(0, 1)]);
    links.limit_waiting(1_000);
    write(&mut links, &[(1, 1), (2, 1)]);
    links.prefer(2);
    pass(59).await;
    assert!(closed(&mut links).is_empty());
    pass(2).await;
    assert_eq!(closed(&mut links), [1]);
}

/// Links 0 to 199 with their other ends. The first 64 of a flush are written at once, and the test decides
/// when the others are.
struct Crowd {
    links: Links,
    far: Vec<Connection>,
    delegated: std::sync::mpsc::Receiver<DelegatedWrites>,
}

impl Crowd {
    const LINKS: u64 = 200;

    async fn new() -> Self {
        let network = MemoryNetwork::new();
        let mut listener = network.listen("here").await.expect("free");
        let mut links = Links::new(Arc::new(network.clone()), limits());
        let (delegate, delegated) = std::sync::mpsc::channel();
        links.delegate_writes(move |writes| delegate.send(writes).expect("the test has the receiver"));
        let mut far = Vec::new();
        for link in 0..Self::LINKS {
            far.push(network.connect("here").await.expect("it listens"));
            links.adopt(link, listener.accept().await.expect("connected"));
        }
        Crowd { links, far, delegated }
    }

    fn send_to_all(&mut self, frame: &str) {
        for link in 0..Self::LINKS {
            self.links.send(link, frame.to_owned().into());
        }
        self.links.flush();
    }

    /// Runs the delegated writes on another thread. Returns the number of their batches.
    fn run_delegated(&mut self) -> usize {
        let all: Vec<_> = self.delegated.try_iter().collect();
        let count = all.len();
        std::thread::spawn(|| all.into_iter().for_each(DelegatedWrites::run)).join().expect("no panic");
        assert!(self.links.try_next().is_none());
        count
    }
}

#[tokio::test]
async fn frames_behind_a_delegated_write_leave_in_order_without_a_further_flush() {
    let mut crowd = Crowd::new().await;
    for text in ["a", "b", "c"] {
        crowd.send_to_all(text);
    }
    assert_eq!([(); 3].map(|()| crowd.run_delegated()), [3, 3, 0]);
    for far in &mut crowd.far {
        assert_eq!(receive(far, 3).await, ["a", "b", "c"]);
    }
}

#[tokio::test]
async fn a_preferred_link_is_not_delegated() {
    let mut crowd = Crowd::new().await;
    crowd.links.prefer(199);
    crowd.send_to_all("a");
    assert_eq!(receive(&mut crowd.far[199], 1).await, ["a"]);
}

#[tokio::test]
async fn a_link_that_closes_during_a_delegated_write_delivers_all_its_frames() {
    let mut crowd = Crowd::new().await;
    crowd.send_to_all("a");
    crowd.links.send(100, "b".into());
    crowd.links.close(100);
    crowd.run_delegated();
    assert_eq!(receive(&mut crowd.far[100], 2).await, ["a", "b"]);
    assert_eq!(crowd.far[100].receiver.receive(&mut Vec::new()).await, Ok(false));
}

#[tokio::test]
async fn a_delegated_write_that_blocks_is_finished_by_a_task() {
    let mut crowd = Crowd::new().await;
    // More batches than the network takes at once.
    let frames: Vec<String> = (0..300).map(|number| number.to_string()).collect();
    for frame in &frames {
        crowd.send_to_all(frame);
        crowd.run_delegated();
    }
    let Crowd { mut links, mut far, delegated } = crowd;
    let received = tokio::select! {
        event = links.next() => panic!("{event:?}"),
        received = receive(&mut far[100], frames.len()) => received,
    };
    assert_eq!(received, frames);
    assert!(delegated.try_recv().is_err());
}

#[tokio::test]
async fn the_links_of_dropped_writes_close() {
    let mut crowd = Crowd::new().await;
    crowd.send_to_all("a");
    drop(crowd.delegated.try_recv());
    for expected in 64..128 {
        assert!(matches!(crowd.links.try_next(), Some(LinkEvent::Closed(link, _)) if link == expected));
    }
    assert!(crowd.links.try_next().is_none());
}

#[tokio::test]
async fn frames_that_wait_for_a_thread_close_no_link_as_not_reading() {
    let mut crowd = Crowd::new().await;
    crowd.links.limit_waiting(10);
    for text in ["a", "b", "c"] {
        crowd.send_to_all(text);
    }
    assert!(crowd.links.try_next().is_none());
}

#[tokio::test]
async fn a_long_write_is_not_delegated() {
    let mut crowd = Crowd::new().await;
    let long = "a".repeat(20_000);
    crowd.send_to_all(&long);
    assert_eq!(receive(&mut crowd.far[199], 1).await, [long]);
}

#[tokio::test]
async fn a_link_that_is_preferred_during_a_dropped_write_is_reported_at_once() {
    let mut crowd = Crowd::new().await;
    crowd.send_to_all("a");
    (64..128).for_each(|link| crowd.links.prefer(link));
    drop(crowd.delegated.try_recv());
    let next = std::pin::pin!(crowd.links.next());
    let event = next.poll(&mut std::task::Context::from_waker(std::task::Waker::noop()));
    assert!(matches!(event, std::task::Poll::Ready(LinkEvent::Closed(64, _))), "{event:?}");
}
