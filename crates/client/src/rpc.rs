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
use atomix_protocol::relay::{self, Destination, RelayFrame};
use atomix_protocol::setup::Setup;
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
        self.send_bytes(RelayFrame::Request(to).encode()).await?;
        loop {
            let bytes = self.next_bytes().await?;
            if RelayFrame::decode(&bytes) == Some(RelayFrame::Granted) {
                return Ok(());
            }
            if let Ok(Frame::Refusal(refusal)) = Frame::decode(&bytes) {
                return Err(Failure::Refused(brief(refusal.detail)));
            }
            self.decode(&bytes)?;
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

    /// Requests the server's version and settings.
    pub(crate) async fn ask_setup(&mut self) -> Result<Setup, Failure> {
        self.connection.sender.send(&mut vec![Setup::request()]).await.map_err(|error| error.to_string())?;
        loop {
            let bytes = self.next_bytes().await?;
            if let Some(setup) = Setup::decode(&bytes) {
                return Ok(setup);
            }
            self.decode(&bytes)?;
        }
    }

    /// Sends an encoded request for which [`ClientRequest`] has no variant. Waits for a response that
    /// `decode` recognizes, or for the server to report that it isn't the leader.
    pub(crate) async fn ask_leader<T>(
        &mut self,
        request: Bytes,
        decode: fn(&Bytes) -> Option<T>,
    ) -> Result<Answer<T>, Failure> {
        self.send_bytes(request).await?;
        loop {
            let bytes = self.next_bytes().await?;
            if let Some(answer) = decode(&bytes) {
                return Ok(Answer::Outcome(answer));
            }
            if let Frame::Response(ClientResponse::NotLeader { leader, .. }) = self.decode(&bytes)? {
                return Ok(Answer::NotLeader(leader));
            }
        }
    }

    async fn next(&mut self) -> Result<Frame, Failure> {
        let bytes = self.next_bytes().await?;
        self.decode(&bytes)
    }

    /// Decodes a frame, and returns an error if it is a connection rejection or an access denial.
    fn decode(&self, bytes: &Bytes) -> Result<Frame, Failure> {
        match Frame::decode(bytes).map_err(|error| self.unreadable(&error.to_string()))? {
            Frame::Refusal(refusal) => {
                Err(format!("the server refused the connection: {}", refusal.detail).into())
            }
            Frame::Response(ClientResponse::Denied(denial)) => Err(Failure::Denied(denial)),
            frame => Ok(frame),
        }
    }

    async fn next_bytes(&mut self) -> Result<Bytes, Failure> {
        loop {
            if let Some(bytes) = self.received.pop_front() {
                return Ok(bytes);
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
        self.send_bytes(frame.encode(GroupId::DEFAULT)).await
    }

    async fn send_bytes(&mut self, frame: Bytes) -> Result<(), String> {
        self.connection.sender.send(&mut vec![frame]).await.map_err(|error| error.to_string())
    }
}
