//! Deadlines of connections whose caller is slow, including whether each deadline restarts when it should.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::sync::mpsc;
use std::time::Duration;

use atomix_http::server::Server;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, advance};

use self::Step::{Closed, Drain, Open, Receive, Wait, Write};
use crate::server::{ask, rest, routes, send, until, with_flood};
use crate::support::check_rows;

#[derive(Debug)]
enum Step {
    Write(&'static str),
    /// Advances the clock by this many milliseconds.
    Wait(u64),
    /// Reads up to the end of this text.
    Receive(&'static str),
    /// Reads more of an endless response than the socket's buffers can hold.
    Drain,
    /// Checks that the connection is open, and that the server has sent nothing more.
    Open,
    /// Checks that the server closes the connection, after a response that contains this text. An empty text
    /// means that there must be no response.
    Closed(&'static str),
}

const START: Step = Write("GET / HTTP/1.1\r\nhost: local");
const FINISH: Step = Write("host\r\n\r\n");
const RESPONSE: Step = Receive("None.");
const SLOW_HEAD: Step = Closed(r#""code":"slow-head""#);

const ROWS: &[(&str, &[Step])] = &[
    ("a caller that sends nothing", &[Wait(9_990), Open, Wait(10), Closed("")]),
    ("a head that trickles in", &[START, Wait(5_000), Write("h"), Wait(4_990), Open, Wait(10), SLOW_HEAD]),
    (
        "a second slow head",
        &[START, Wait(9_990), FINISH, RESPONSE, Wait(60_000), START, Wait(9_990), Open, Wait(10), SLOW_HEAD],
    ),
    ("an idle connection", &[START, FINISH, RESPONSE, Wait(119_990), Open, Wait(10), Closed("")]),
    (
        "a second idle period",
        &[
            START,
            FINISH,
            RESPONSE,
            Wait(119_990),
            START,
            FINISH,
            RESPONSE,
            Wait(119_990),
            Open,
            Wait(10),
            Closed(""),
        ],
    ),
    (
        "a reader that stalls twice",
        &[
            Write("GET /flood HTTP/1.1\r\nhost: localhost\r\n\r\n"),
            Drain,
            Wait(59_990),
            Drain,
            Wait(59_990),
            Drain,
        ],
    ),
];

// Threat: Callers of the HTTP API use up connections or memory.
#[test]
fn a_slow_caller_has_the_whole_time_for_each_step_and_no_more() {
    check_rows(ROWS, async |(_, steps)| {
        // A paused clock skips ahead whenever the test waits for a socket, unless a blocking task is running.
        // The task's timeout keeps a failing row from hanging.
        let (_running, finished) = mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || finished.recv_timeout(Duration::from_secs(60)));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Server::builder(listener).start(with_flood(routes()).0).unwrap();
        let mut stream = send(server.address(), "").await;
        let mut now = Instant::now();
        for step in *steps {
            // A request on another connection gives the server time to process the previous step.
            ask(&mut send(server.address(), "").await, "/").await;
            match *step {
                Write(text) => stream.write_all(text.as_bytes()).await.unwrap(),
                Wait(milliseconds) => {
                    now += Duration::from_millis(milliseconds);
                    advance(Duration::from_millis(milliseconds)).await;
                }
                Receive(end) => drop(until(&mut stream, end).await),
                Drain => _ = stream.read_exact(&mut vec![0; 16 << 20]).await.unwrap(),
                Open => assert_eq!(stream.try_read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock),
                Closed("") => assert_eq!(rest(&mut stream).await, ""),
                Closed(text) => assert!(rest(&mut stream).await.contains(text)),
            }
            assert_eq!(Instant::now(), now, "{step:?} didn't happen in time");
        }
    });
}
