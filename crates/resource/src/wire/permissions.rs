//! The operations of the permissions. Wire format: a released operation never changes, and a new one gets the
//! next number.

use atomix_protocol::access::{AccessToken, Right};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use thiserror::Error;

use crate::wire::path::full_path;

crate::operations! {
    /// The operations of the permissions.
    pub struct PermissionOperations;
    commands {
        /// Adds rules, all or none. Replies whether one of them is new.
        1: Add(rules: Vec<Rule>) -> Result<bool, PermissionRefusal> [without_data],
        /// Removes rules, all or none. Replies whether one of them existed.
        2: Remove(rules: Vec<Rule>) -> Result<bool, PermissionRefusal> [frees],
        /// Removes all rules. Tokens stay.
        3: Clear() -> () [frees],
        /// Adds the hash of a client's token. Replies with the id of the token.
        4: AddToken(client: String, hash: [u8; 32]) -> Result<u64, PermissionRefusal> [without_data],
        /// Removes a token. Replies whether it existed.
        5: RemoveToken(id: u64) -> bool [frees],
    }
    queries {
        /// Returns all rules and tokens.
        6: List() -> Listing,
    }
    close { 7 }
}

/// One right of one client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rule {
    /// Name of the client, from its certificate or its token.
    pub client: String,
    /// The right covers this path and all paths below it. `/jobs` covers `/jobs/nightly`, but not `/jobs2`.
    pub prefix: String,
    /// The right.
    pub right: Right,
}

impl Rule {
    /// Creates a rule. The prefixes `jobs` and `/jobs/` mean `/jobs`.
    #[must_use]
    pub fn new(client: &str, right: Right, prefix: &str) -> Self {
        let prefix = full_path(prefix);
        // `//` stays malformed. A script with an empty variable must not give rights at `/`.
        let prefix = prefix.strip_suffix('/').filter(|rest| rest.len() > 1).unwrap_or(&prefix);
        Rule { client: client.into(), prefix: prefix.into(), right }
    }
}

/// A token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenInfo {
    /// Number by which an operator removes the token. Later tokens have greater numbers.
    pub id: u64,
    /// Name of the client.
    pub client: String,
}

/// All rules and tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// The rules, ordered by client and prefix.
    pub rules: Vec<Rule>,
    /// The tokens, ordered by id.
    pub tokens: Vec<TokenInfo>,
}

/// Why rules or tokens were not changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum PermissionRefusal {
    /// The name of a client is malformed.
    #[error(
        "the name of a client has 1 to 128 letters, digits or `-_.@`, and begins with a letter or a digit"
    )]
    BadName,
    /// The prefix is malformed.
    #[error("a prefix is `/` or a path such as `/jobs`, without `*`: it covers all paths below it")]
    BadPrefix,
    /// No client could change the rules afterwards.
    #[error("no client could change the rules afterwards: first give a client the right `manage` at `/`")]
    NoManager,
    /// There are too many rules or tokens.
    #[error("a cluster has at most 4,096 rules and 4,096 tokens: remove some")]
    TooMany,
    /// The token is too short or too long, or another client has it, or it is for the anonymous client.
    #[error("a token has 16 to 256 bytes, and belongs to one client, which is not `anonymous`")]
    BadToken,
}

/// Returns the SHA-256 hash of a token. Log and snapshots contain only this hash.
#[must_use]
pub fn hash(token: &AccessToken) -> [u8; 32] {
    Sha256::digest(token.expose()).into()
}
