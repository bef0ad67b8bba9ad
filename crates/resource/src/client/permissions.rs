//! The handle for managing a cluster's ACL rules and access tokens.

use std::sync::Arc;

use atomix_protocol::access::{AccessToken, Right};
use atomix_protocol::client::Consistency;
use atomix_protocol::envelope::Sharing;
use atomix_session::Session;

use crate::client::handle::{Handle, ResourceHandle, open};
use crate::error::ResourceError;
use crate::error::call::CallError;
use crate::state::permissions::{PATH, Permissions};
use crate::wire::permissions::{
    Add, AddToken, Clear, List, Listing, PermissionRefusal, Remove, RemoveToken, Rule, hash,
};

/// Minimum length of an access token in bytes. A shorter token could be guessed.
const MIN_TOKEN: usize = 16;

/// A handle for reading and changing a cluster's ACL rules and access tokens.
///
/// See the [`permissions`](crate::permissions) module for an overview.
///
/// Once the cluster has any rules, a client needs the `manage` permission at `/` to use this handle.
/// Repeating any of its calls is harmless, so you can safely retry even if the error's `is_unknown()` returns
/// `true`.
#[derive(Clone, Debug)]
pub struct DistributedPermissions {
    handle: Handle<Permissions>,
}

impl DistributedPermissions {
    /// Opens a handle to the cluster's ACL rules and access tokens.
    ///
    /// # Errors
    /// Returns [`ResourceError::UnknownKind`] if an unfinished upgrade hasn't enabled permissions.
    ///
    /// The call also fails if the cluster can't respond, for example because the session ended. You can
    /// safely retry it.
    pub fn open(
        session: &Arc<dyn Session>,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        open(session, PATH, &(), Sharing::Shared)
    }

    /// Gives `client` the listed permissions at `prefix` and below it. Returns `true` if at least one of them
    /// is new.
    ///
    /// The first rules that you add to a cluster must include the `manage` permission at `/`.
    ///
    /// # Errors
    /// Returns a [`PermissionRefusal`] if the name or prefix is invalid, if there would be too many rules, or
    /// if no client could manage the cluster afterward.
    ///
    #[doc = crate::errors_doc!(effect)]
    pub fn add(
        &self,
        client: &str,
        rights: &[Right],
        prefix: &str,
    ) -> impl Future<Output = Result<bool, CallError<PermissionRefusal>>> + Send + use<> {
        self.add_all(rules(client, rights, prefix))
    }

    /// Adds several ACL rules atomically, possibly for different clients. Returns `true` if at least one of
    /// them is new.
    ///
    /// Use this method to add a cluster's first rules without interrupting the clients that are already
    /// running.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedPermissions::add`].
    pub fn add_all(
        &self,
        rules: Vec<Rule>,
    ) -> impl Future<Output = Result<bool, CallError<PermissionRefusal>>> + Send + use<> {
        let call = if rules.iter().any(|rule| rule.stray_characters().is_some()) {
            Err(CallError::Refused(PermissionRefusal::BadPrefix))
        } else {
            Ok(self.handle.command(&Add { rules }))
        };
        async move { call?.await?.1.map_err(CallError::Refused) }
    }

    /// Removes the listed permissions that `client` has at exactly this prefix. Returns `true` if the client
    /// had at least one of them.
    ///
    /// If the client loses permission to read a resource that one of its sessions has open, the cluster ends
    /// that session.
    ///
    /// # Errors
    /// Returns [`PermissionRefusal::NoManager`] if no client could change the rules afterward.
    ///
    #[doc = crate::errors_doc!(effect)]
    pub fn remove(
        &self,
        client: &str,
        rights: &[Right],
        prefix: &str,
    ) -> impl Future<Output = Result<bool, CallError<PermissionRefusal>>> + Send + use<> {
        let call = self.handle.command(&Remove { rules: rules(client, rights, prefix) });
        async move { call.await?.1.map_err(CallError::Refused) }
    }

    /// Removes all ACL rules, which allows every client to do everything.
    ///
    /// # Errors
    #[doc = crate::errors_doc!(effect)]
    pub fn clear(&self) -> impl Future<Output = Result<(), ResourceError>> + Send + use<> {
        self.handle.command(&Clear {}).reply()
    }

    /// Adds an access token that authenticates `client`, and returns the token's ID.
    ///
    /// You must generate the token randomly so that it can't be guessed. A client can have several tokens.
    ///
    /// # Errors
    /// Returns a [`PermissionRefusal`] if the name or token is invalid, if the token belongs to another
    /// client, or if there would be too many tokens.
    ///
    #[doc = crate::errors_doc!(effect)]
    pub fn add_token(
        &self,
        client: &str,
        token: &AccessToken,
    ) -> impl Future<Output = Result<u64, CallError<PermissionRefusal>>> + Send + use<> {
        let fits = (MIN_TOKEN..=AccessToken::LONGEST).contains(&token.expose().len());
        let call = if fits {
            Ok(self.handle.command(&AddToken { client: client.into(), hash: hash(token) }))
        } else {
            Err(CallError::Refused(PermissionRefusal::BadToken))
        };
        async move { call?.await?.1.map_err(CallError::Refused) }
    }

    /// Removes an access token and ends the sessions that use it. Returns `true` if the token existed.
    ///
    /// # Errors
    #[doc = crate::errors_doc!(effect)]
    pub fn remove_token(&self, id: u64) -> impl Future<Output = Result<bool, ResourceError>> + Send + use<> {
        self.handle.command(&RemoveToken { id }).reply()
    }

    /// Returns all ACL rules and access tokens, without the tokens' secrets. The read is linearizable.
    ///
    /// # Errors
    /// Returns an error if the cluster can't respond, for example because the session ended. You can safely
    /// retry the call.
    pub fn list(&self) -> impl Future<Output = Result<Listing, ResourceError>> + Send + use<> {
        self.handle.query(&List {}, Consistency::Linearizable).reply()
    }
}

fn rules(client: &str, rights: &[Right], prefix: &str) -> Vec<Rule> {
    rights.iter().map(|right| Rule::new(client, *right, prefix)).collect()
}

impl ResourceHandle for DistributedPermissions {
    type State = Permissions;

    fn from_handle(handle: Handle<Permissions>) -> Self {
        DistributedPermissions { handle }
    }
}
