//! What the client reports of itself to each leader.

use atomix_protocol::LinkId;
use atomix_protocol::handshake::{Hello, OPERATORS};
use atomix_protocol::introduction::Introduction;

use super::{Core, Output};

impl Core {
    /// Sets what operators see of this client. By default they see only its name and address.
    #[must_use]
    pub fn with_introduction(mut self, introduction: &Introduction) -> Self {
        self.introduction = Some(introduction.bounded().encode());
        self
    }

    /// Returns the feature level of the server at the latest main link. Zero before the first handshake.
    #[must_use]
    pub fn server_feature_level(&self) -> u32 {
        self.server_feature_level
    }

    /// Sends the introduction after the handshake of a main link. Each link repeats it, because an earlier
    /// leader may not have logged it.
    pub(super) fn introduce(&mut self, link: LinkId, server: &Hello) {
        self.server_feature_level = server.feature_level;
        if let Some(frame) = &self.introduction
            && server.feature_level >= OPERATORS
        {
            self.outputs.push(Output::Send(link, frame.clone()));
        }
    }
}
