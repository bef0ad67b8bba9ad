//! A stand-in for an external store that a lock or an election protects. It accepts writes over a socket and
//! checks the fencing token of each one, without contacting the cluster.
//!
//! Each request is a [`Write`] and each response is an [`Answer`], sent as JSON in a UDP datagram. Holders
//! wait for each response before they send again, so no datagrams are lost on loopback.

use std::io;

use atomix::coordination::{Fence, FenceError};
use serde::{Deserialize, Serialize};
use tokio::net::UdpSocket;

use super::tasks::{Log, Tasks};
use crate::exit::Result;

/// The maximum size of a datagram, in bytes.
const DATAGRAM: usize = 128;

/// The store's response to a write. A rejection contains the highest token that the store has seen.
type Answer = Result<(), u64>;

/// A write that a holder sends to the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Write {
    /// The holder's fencing token.
    pub(super) token: u64,
    /// The write's sequence number. Each holder counts from 1.
    pub(super) number: u64,
}

impl Write {
    /// Sends the write to the store at `port` and waits for the response.
    pub(super) async fn send(self, port: u16) -> io::Result<Answer> {
        let socket = UdpSocket::bind("127.0.0.1:0").await?;
        let mut answer = [0; DATAGRAM];
        socket.connect(("127.0.0.1", port)).await?;
        socket.send(&serde_json::to_vec(&self)?).await?;
        let length = socket.recv(&mut answer).await?;
        Ok(serde_json::from_slice(&answer[..length])?)
    }
}

/// A running store, which stops when this value is dropped.
pub(super) struct FencedStore {
    pub(super) port: u16,
    serving: Tasks<Write>,
}

impl FencedStore {
    pub(super) async fn start() -> io::Result<Self> {
        let socket = UdpSocket::bind("127.0.0.1:0").await?;
        let port = socket.local_addr()?.port();
        let mut serving = Tasks::new();
        serving.running.spawn(serve(socket, serving.log.clone()));
        Ok(FencedStore { port, serving })
    }

    /// Returns the writes that were accepted since the previous call.
    pub(super) fn take_done(&self) -> Vec<Write> {
        self.serving.log.send_replace(Vec::new())
    }
}

/// Serves requests, accepting each write unless its token is lower than one that the store has already seen.
async fn serve(socket: UdpSocket, done: Log<Write>) -> Result {
    let mut fence = Fence::in_memory();
    let mut request = [0; DATAGRAM];
    loop {
        let (length, holder) = socket.recv_from(&mut request).await?;
        let Ok(write) = serde_json::from_slice::<Write>(&request[..length]) else { continue };
        let answer: Answer = fence.check(write.token.into()).map_err(|error| match error {
            FenceError::Stale { greatest, .. } => greatest.into(),
            _ => u64::MAX,
        });
        if answer.is_ok() {
            done.send_modify(|done| done.push(write));
        }
        socket.send_to(serde_json::json!(answer).to_string().as_bytes(), holder).await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_smaller_token_than_one_before_is_refused() {
        let guarded = FencedStore::start().await.expect("a socket");
        for (token, number, answer) in [(7, 1, Ok(())), (7, 2, Ok(())), (12, 1, Ok(())), (7, 3, Err(12))] {
            assert_eq!(Write { token, number }.send(guarded.port).await.expect("an answer"), answer);
        }
        let done = guarded.take_done();
        assert_eq!(
            done.iter().map(|write| (write.token, write.number)).collect::<Vec<_>>(),
            [(7, 1), (7, 2), (12, 1)]
        );
    }
}
