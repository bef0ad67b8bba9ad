//! The conformance test suite for transports.

use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use atomix_transport::{Connection, FrameReceiver, Listener, Transport, TransportError};
use bytes::Bytes;
use tokio::time::timeout;

/// The time limit for the whole suite. It is generous, because it only has to catch a transport that hangs.
const PATIENCE: Duration = Duration::from_secs(20);

/// Runs the conformance tests against `transport`.
///
/// The tests listen at `address` several times in a row. They also need an address at which nothing is
/// listening, which you must pass as `nobody`. You must call this function on a tokio runtime that has the
/// time driver enabled.
///
/// # Panics
/// Panics if the transport fails one of the checks, or if the checks don't finish in time. The suite doesn't
/// check that the transport rejects frames that are too large.
pub async fn suite(transport: Arc<dyn Transport>, address: &str, nobody: &str) {
    let suite = async {
        unreachable_is_said(&*transport, nobody).await;
        address_can_be_taken_once(&*transport, address).await;
        frames_arrive_whole_and_in_order(&*transport, address).await;
        both_directions_are_independent(&*transport, address).await;
        closing_delivers_what_was_sent(&*transport, address).await;
        receiving_is_cancel_safe(&*transport, address).await;
        accepting_is_cancel_safe(&*transport, address).await;
        a_reader_that_stops_stops_the_sender(&*transport, address).await;
        a_lost_connection_fails_the_sender(&*transport, address).await;
        connections_outlive_their_listener(&*transport, address).await;
    };
    timeout(PATIENCE, suite).await.expect("the suite ends in time");
}

async fn unreachable_is_said(transport: &dyn Transport, nobody: &str) {
    let error = transport.connect(nobody).await.expect_err("nobody listens there");
    assert!(matches!(error, TransportError::Unreachable { .. }), "not Unreachable: {error}");
}

async fn address_can_be_taken_once(transport: &dyn Transport, address: &str) {
    let listener = listen(transport, address).await;
    let error = transport.listen(&listener.address()).await.err().expect("the address is taken");
    assert!(matches!(error, TransportError::CannotListen { .. }), "not CannotListen: {error}");
    drop(listener);
}

async fn frames_arrive_whole_and_in_order(transport: &dyn Transport, address: &str) {
    let (mut near, mut far, _listener) = pair(transport, address).await;
    let lengths = [0, 1, 11, 12, 13, 4_095, 4_096, 4_097, 65_536, 0, 1 << 20, 2];
    let sent: Vec<Bytes> =
        lengths.iter().enumerate().map(|(number, length)| frame(number, *length)).collect();
    for batches in [vec![sent.clone()], sent.iter().map(|frame| vec![frame.clone()]).collect()] {
        let sending = async {
            for mut batch in batches {
                near.sender.send(&mut batch).await.expect("the other end reads");
                assert!(batch.is_empty(), "send left frames behind");
            }
        };
        let ((), received) = tokio::join!(sending, receive(&mut *far.receiver, sent.len()));
        assert!(received == sent, "frames changed, vanished or swapped places");
    }
}

async fn both_directions_are_independent(transport: &dyn Transport, address: &str) {
    let (near, far, _listener) = pair(transport, address).await;
    let sent: Vec<Bytes> = (0..2_000).map(|number| frame(number, 100 + number)).collect();
    let end = |mut connection: Connection, sent: Vec<Bytes>| async move {
        let sending = async {
            for batch in sent.chunks(7) {
                connection.sender.send(&mut batch.to_vec()).await.expect("the other end reads");
            }
        };
        let ((), received) = tokio::join!(sending, receive(&mut *connection.receiver, sent.len()));
        assert!(received == sent, "frames changed, vanished or swapped places");
        connection
    };
    tokio::join!(end(near, sent.clone()), end(far, sent));
}

async fn closing_delivers_what_was_sent(transport: &dyn Transport, address: &str) {
    let (mut near, mut far, _listener) = pair(transport, address).await;
    near.sender.send(&mut vec![frame(1, 100), frame(2, 0)]).await.expect("the connection stands");
    drop(near.sender);
    assert_eq!(receive(&mut *far.receiver, 2).await, [frame(1, 100), frame(2, 0)]);
    let mut rest = Vec::new();
    assert_eq!(far.receiver.receive(&mut rest).await, Ok(false), "the end is not reported");
    assert!(rest.is_empty(), "frames appended at the end");
    drop(far);
    assert!(!matches!(near.receiver.receive(&mut rest).await, Ok(true)), "a frame out of nothing");
}

async fn receiving_is_cancel_safe(transport: &dyn Transport, address: &str) {
    let (mut near, mut far, _listener) = pair(transport, address).await;
    let sent: Vec<Bytes> = (0..50).map(|number| frame(number, 20_000)).collect();
    let sending = async {
        for frame in &sent {
            near.sender.send(&mut vec![frame.clone()]).await.expect("the other end reads");
        }
    };
    let receiving = async {
        let mut received = Vec::new();
        let mut polls = 0_u32;
        while received.len() < sent.len() {
            // Poll each `receive` future once and then drop it, which must not lose any frames.
            let polled = once(far.receiver.receive(&mut received)).await;
            assert!(matches!(polled, Poll::Pending | Poll::Ready(Ok(true))), "{polled:?}");
            tokio::task::yield_now().await;
            polls += 1;
            if polls.is_multiple_of(1_000) {
                // If the test uses a paused clock, time advances only while every task is waiting.
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
        received
    };
    let ((), received) = tokio::join!(sending, receiving);
    assert!(received == sent, "frames lost by dropping receive");
}

async fn accepting_is_cancel_safe(transport: &dyn Transport, address: &str) {
    let mut listener = listen(transport, address).await;
    assert!(once(listener.accept()).await.is_pending(), "a connection out of nothing");
    // A connection that arrives while nobody is calling `accept` must wait for the next call.
    let mut near = transport.connect(&listener.address()).await.expect("somebody listens");
    near.sender.send(&mut vec![frame(1, 10)]).await.expect("the connection stands");
    let mut far = listener.accept().await.expect("somebody connected");
    assert_eq!(receive(&mut *far.receiver, 1).await, [frame(1, 10)]);
}

async fn a_reader_that_stops_stops_the_sender(transport: &dyn Transport, address: &str) {
    let (mut near, mut far, _listener) = pair(transport, address).await;
    let batch: Vec<Bytes> = (0..16).map(|number| frame(number, 1 << 16)).collect();
    let mut sent = 0;
    let sending = async {
        // Try to send 1 GiB, which is more than any transport should buffer.
        while sent < 1_024 {
            near.sender.send(&mut batch.clone()).await.expect("the connection stands");
            sent += 1;
        }
    };
    let stopped = timeout(Duration::from_millis(300), sending).await.is_err();
    assert!(stopped, "the sender was never stopped");
    drop(near);
    // Every frame from a completed `send` must arrive. The canceled `send` may have left a partial frame.
    let mut received = Vec::new();
    while matches!(far.receiver.receive(&mut received).await, Ok(true)) {}
    assert!(received.len() >= sent * batch.len(), "only {} of {} frames", received.len(), sent * batch.len());
    assert!(received.chunks(batch.len()).all(|chunk| chunk == &batch[..chunk.len()]), "frames out of order");
}

async fn a_lost_connection_fails_the_sender(transport: &dyn Transport, address: &str) {
    let (mut near, far, _listener) = pair(transport, address).await;
    drop(far);
    let failing = async { while near.sender.send(&mut vec![frame(1, 1_000)]).await.is_ok() {} };
    timeout(PATIENCE, failing).await.expect("sending into nothing fails sooner or later");
}

async fn connections_outlive_their_listener(transport: &dyn Transport, address: &str) {
    let (mut near, mut far, listener) = pair(transport, address).await;
    let listened = listener.address();
    drop(listener);
    near.sender.send(&mut vec![frame(1, 10)]).await.expect("the connection stands");
    assert_eq!(receive(&mut *far.receiver, 1).await, [frame(1, 10)]);
    let again = listen(transport, &listened).await;
    assert_eq!(again.address(), listened);
}

async fn listen(transport: &dyn Transport, address: &str) -> Box<dyn Listener> {
    transport.listen(address).await.expect("the address is free")
}

/// Opens a connection, and returns its connecting end, its accepting end and the listener.
async fn pair(transport: &dyn Transport, address: &str) -> (Connection, Connection, Box<dyn Listener>) {
    let mut listener = listen(transport, address).await;
    let near = transport.connect(&listener.address()).await.expect("somebody listens");
    let far = listener.accept().await.expect("somebody connected");
    (near, far, listener)
}

async fn receive(receiver: &mut dyn FrameReceiver, count: usize) -> Vec<Bytes> {
    let mut frames = Vec::new();
    while frames.len() < count {
        let before = frames.len();
        assert_eq!(receiver.receive(&mut frames).await, Ok(true), "the connection ended early");
        assert!(frames.len() > before, "nothing appended");
    }
    frames
}

/// Returns a frame of `length` bytes whose contents depend on `number`.
fn frame(number: usize, length: usize) -> Bytes {
    (0..length).map(|at| u8::try_from((number * 131 + at * 7) % 251).unwrap_or(0)).collect()
}

/// Polls a future exactly once.
async fn once<F: Future>(future: F) -> Poll<F::Output> {
    let mut future = pin!(future);
    std::future::poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await
}
