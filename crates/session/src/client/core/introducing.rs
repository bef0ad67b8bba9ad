//! Sends each leader a description of the client, for operators to see (S16).

use atomix_protocol::client::ClientRequest;
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::Hello;
use atomix_protocol::introduction::Introduction;
use atomix_protocol::{GroupId, LinkId};

use super::{Core, Output};

impl Core {
    /// Sets the information that operators see about this client. By default, they only see its name and
    /// address.
    #[must_use]
    pub fn with_introduction(mut self, introduction: &Introduction) -> Self {
        let request = ClientRequest::Introduction(introduction.bounded().into());
        self.introduction = Some(Frame::Request(request).encode(GroupId::DEFAULT));
        self
    }

    /// Returns the feature version of the server on the most recent main connection, or zero before the first
    /// handshake.
    #[must_use]
    pub fn server_feature_level(&self) -> u32 {
        self.server_feature_level
    }

    /// Records the server's feature version and sends the introduction, after the handshake on a main
    /// connection. Every main connection repeats the introduction, because an earlier leader may not have
    /// logged it.
    pub(super) fn introduce(&mut self, link: LinkId, server: &Hello) {
        self.server_feature_level = server.feature_level;
        if let Some(frame) = &self.introduction {
            self.outputs.push(Output::Send(link, frame.clone()));
        }
    }
}
