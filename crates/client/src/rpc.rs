//! A simple request-response connection to one server, for requests that don't need a session.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use atomix_protocol::access::Denial;
use atomix_protocol::client::{ClientRequest, ClientResponse};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::Hello;
use atomix_protocol::relay::{self, Destination};
use atomix_protocol::text::brief;
use atomix_protocol::{Address, BootNonce, GroupId, limits, too_old};
use atomix_transport::{Connection, Transport, TransportError};
use bytes::Bytes;
use tokio::time::sleep;

use crate::ClientError;
use crate::leader_search::Answer;

/// How long to wait for a handshake before opening another connection to the same host name.
const HEAD_START: Duration = Duration::from_millis(250);

/// Returns whether an address uses a host name rather than an IP address, and so may resolve to several
/// servers.
pub(crate) fn is_name(address: &Address) -> bool {
    address.as_str().contains(':') && address.as_str().parse::<SocketAddr>().is_err()
}

/// The reason why a request failed.
#[derive(Debug)]
pub(crate) enum Failure {
    Denied(Denial),
    /// The server rejected the request, so it had no effect.
    Refused(String),
    /// Any other failure, with a message for operators.
    Other(String),
}

impl Failure {
    pub(crate) fn at(self, address: &Address) -> ClientError {
        match self {
            Failure::Denied(denial) => ClientError::Denied(denial),
            Failure::Refused(reason) | Failure::Other(reason) => {
                ClientError::Unreachable { tried: vec![address.clone()], reason }
            }
        }
    }
}

impl From<String> for Failure {
    fn from(reason: String) -> Self {
        Failure::Other(reason)
    }
}

/// A connection to one server.
#[derive(Debug)]
pub(crate) struct RpcConnection {
    connection: Connection,
    received: VecDeque<Bytes>,
    handshake_done: bool,
    offers_relay: bool,
}

impl RpcConnection {
    /// Connects to a server and waits for its handshake. The caller must apply a timeout.
    ///
    /// A frozen server still accepts connections. If the address is a host name and no handshake arrives
    /// within `HEAD_START`, this function opens another connection, which reaches another of the name's
    /// servers. The first connection to complete its handshake is used.
    pub(crate) async fn open(transport: &dyn Transport, address: &Address) -> Result<(Self, Hello), Failure> {
        let mut spare = if is_name(address) { limits::VOTERS - 1 } else { 0 };
        let mut attempts = vec![Box::pin(Self::open_once(transport, address))];
        loop {
            let mut head_start = pin!(sleep(HEAD_START));
            let ended = poll_fn(|context| {
                for (place, attempt) in attempts.iter_mut().enumerate() {
                    if let Poll::Ready(result) = attempt.as_mut().poll(context) {
                        return Poll::Ready(Some((place, result)));
                    }
                }
                if spare > 0 { head_start.as_mut().poll(context).map(|()| None) } else { Poll::Pending }
            });
            match ended.await {
                // This server may be down or have the wrong certificate, but another one may still work.
                Some((place, Err(Failure::Other(_)))) if spare > 0 || attempts.len() > 1 => {
                    drop(attempts.remove(place))
                }
                Some((_, result)) => return result,
                None => {}
            }
            if spare > 0 {
                spare -= 1;
                attempts.push(Box::pin(Self::open_once(transport, address)));
            }
        }
    }

    /// Makes a single connection attempt and waits for the server's handshake. The caller must apply a
    /// timeout.
    pub(crate) async fn open_once(
        transport: &dyn Transport,
        address: &Address,
    ) -> Result<(Self, Hello), Failure> {
        let connection = transport.connect(address.as_str()).await.map_err(|error| error.to_string())?;
        Self::open_on(connection).await
    }

    /// Exchanges handshakes on a new connection.
    pub(crate) async fn open_on(connection: Connection) -> Result<(Self, Hello), Failure> {
        let mut rpc = RpcConnection {
            connection,
            received: VecDeque::new(),
            handshake_done: false,
            offers_relay: false,
        };
        let hello = rpc.handshake().await?;
        Ok((rpc, hello))
    }

    pub(crate) async fn handshake(&mut self) -> Result<Hello, Failure> {
        self.send(&Frame::Hello(Hello::of_client(None, BootNonce(0)))).await?;
        loop {
            if let Frame::Hello(hello) = self.next().await? {
                if hello.is_too_old() {
                    return Err(too_old::server(&hello).into());
                }
                self.handshake_done = true;
                self.offers_relay = relay::is_offered(&hello);
                return Ok(hello);
            }
        }
    }

    pub(crate) fn offers_relay(&self) -> bool {
        self.offers_relay
    }

    /// Asks the server, which must offer relays, to relay this connection. The caller must then exchange
    /// handshakes with the destination.
    pub(crate) async fn relay(&mut self, to: Destination) -> Result<(), Failure> {
        self.send(&Frame::Request(ClientRequest::Relay(to))).await?;
        loop {
            match self.receive().await? {
                Frame::Response(ClientResponse::RelayGranted) => return Ok(()),
                Frame::Refusal(refusal) => return Err(Failure::Refused(brief(refusal.detail))),
                Frame::Response(ClientResponse::Denied(denial)) => return Err(Failure::Denied(denial)),
                _ => {}
            }
        }
    }

    /// Asks the server to relay this connection to the leader, and returns the destination's handshake. A
    /// reserve member relays to any voter, so the destination isn't necessarily the leader.
    pub(crate) async fn relay_to_leader(&mut self) -> Result<Hello, Failure> {
        self.relay(Destination::Leader).await?;
        self.handshake().await
    }

    pub(crate) fn into_connection(self) -> Connection {
        self.connection
    }

    /// Sends a request and returns the first response that `pick` accepts. Filtering is necessary because
    /// servers also send unsolicited responses.
    ///
    /// If this fails with [`Failure::Other`], the server may still have received the request.
    pub(crate) async fn ask<T>(
        &mut self,
        request: ClientRequest,
        pick: impl Fn(ClientResponse) -> Option<T>,
    ) -> Result<T, Failure> {
        self.send(&Frame::Request(request)).await?;
        loop {
            let Frame::Response(response) = self.next().await? else { continue };
            if let ClientResponse::Refused { detail } = response {
                return Err(Failure::Refused(format!("the server refused the request: {}", brief(detail))));
            }
            if let Some(answer) = pick(response) {
                return Ok(answer);
            }
        }
    }

    /// Sends a request, and waits for a frame that `pick` accepts or for the server to report that it isn't
    /// the leader.
    pub(crate) async fn ask_leader<T>(
        &mut self,
        request: ClientRequest,
        pick: fn(Frame) -> Option<T>,
    ) -> Result<Answer<T>, Failure> {
        self.send(&Frame::Request(request)).await?;
        loop {
            let frame = self.next().await?;
            if let Frame::Response(ClientResponse::NotLeader { leader, .. }) = frame {
                return Ok(Answer::NotLeader(leader));
            }
            if let Some(answer) = pick(frame) {
                return Ok(Answer::Outcome(answer));
            }
        }
    }

    /// Returns the next frame, or an error if it is a connection rejection or an access denial.
    async fn next(&mut self) -> Result<Frame, Failure> {
        match self.receive().await? {
            Frame::Refusal(refusal) => {
                Err(format!("the server refused the connection: {}", refusal.detail).into())
            }
            Frame::Response(ClientResponse::Denied(denial)) => Err(Failure::Denied(denial)),
            frame => Ok(frame),
        }
    }

    async fn receive(&mut self) -> Result<Frame, Failure> {
        loop {
            if let Some(bytes) = self.received.pop_front() {
                return Frame::decode(&bytes).map_err(|error| self.unreadable(&error.to_string()).into());
            }
            let mut frames = Vec::new();
            let goes_on = match self.connection.receiver.receive(&mut frames).await {
                Err(TransportError::BadFrame(why)) => return Err(self.unreadable(&why).into()),
                ended => ended.map_err(|error| error.to_string())?,
            };
            if !goes_on {
                return Err(Failure::Other("the server closed the connection".into()));
            }
            self.received.extend(frames);
        }
    }

    /// Builds the error message for a frame that can't be decoded. Before the handshake, such a frame means
    /// that something other than an Atomix server is listening at the address.
    fn unreadable(&self, why: &str) -> String {
        if self.handshake_done {
            format!("the server's message can't be decoded: {why}")
        } else {
            format!(
                "this doesn't appear to be an Atomix server, because its response can't be decoded: {why}"
            )
        }
    }

    async fn send(&mut self, frame: &Frame) -> Result<(), String> {
        let frame = frame.encode(GroupId::DEFAULT);
        self.connection.sender.send(&mut vec![frame]).await.map_err(|error| error.to_string())
    }
}
