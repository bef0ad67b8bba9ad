//! The handle of the permissions.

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

/// Minimum length of a token in bytes. A shorter one could be guessed.
const MIN_TOKEN: usize = 16;

/// Reads and changes the rules and tokens of a cluster.
///
/// See [the module](crate::permissions).
///
/// Once there are rules, the client needs the right `manage` at `/`. Repeating a call does no harm, so a
/// retry is safe even if the error's `is_unknown()` is true.
#[derive(Clone, Debug)]
pub struct DistributedPermissions {
    handle: Handle<Permissions>,
}

impl DistributedPermissions {
    /// Opens the permissions.
    ///
    /// # Errors
    /// [`ResourceError::UnknownKind`] while a server has a version without permissions.
    ///
    /// The call fails if the cluster can't answer it, for example because the session has ended. A retry is
    /// safe.
    pub fn open(
        session: &Arc<dyn Session>,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        open(session, PATH, &(), Sharing::Shared)
    }

    /// Gives a client rights at a prefix. Returns whether one of them is new. The first rule must give
    /// `manage` at `/`.
    ///
    /// # Errors
    /// A [`PermissionRefusal`] if the name or the prefix is invalid, if there are too many rules, or if no
    /// client could manage the cluster afterwards.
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

    /// Adds rules of several clients at once. Use it for the first rules of a cluster whose clients must go
    /// on.
    ///
    /// # Errors
    /// The same as for [`DistributedPermissions::add`].
    pub fn add_all(
        &self,
        rules: Vec<Rule>,
    ) -> impl Future<Output = Result<bool, CallError<PermissionRefusal>>> + Send + use<> {
        let call = self.handle.command(&Add { rules });
        async move { call.await?.1.map_err(CallError::Refused) }
    }

    /// Removes rights that a client has at exactly this prefix. Returns whether it had one of them.
    ///
    /// A session ends if its client may no longer read a resource that the session has open.
    ///
    /// # Errors
    /// [`PermissionRefusal::NoManager`] if no client could change the rules afterwards.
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

    /// Removes all rules. Afterwards every client may do everything.
    ///
    /// # Errors
    #[doc = crate::errors_doc!(effect)]
    pub fn clear(&self) -> impl Future<Output = Result<(), ResourceError>> + Send + use<> {
        self.handle.command(&Clear {}).reply()
    }

    /// Adds an access token that authenticates a client. The token must be random. Returns the id of the
    /// token. A client can have several.
    ///
    /// # Errors
    /// A [`PermissionRefusal`] if the name or the token is invalid, if another client has the token, or if
    /// there are too many tokens.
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

    /// Removes a token, and ends the sessions that use it. Returns whether it existed.
    ///
    /// # Errors
    #[doc = crate::errors_doc!(effect)]
    pub fn remove_token(&self, id: u64) -> impl Future<Output = Result<bool, ResourceError>> + Send + use<> {
        self.handle.command(&RemoveToken { id }).reply()
    }

    /// Returns all rules and tokens. The read is linearizable.
    ///
    /// # Errors
    /// The call fails if the cluster can't answer it, for example because the session has ended. A retry is
    /// safe.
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
