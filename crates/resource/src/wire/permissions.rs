//! The operations that read and change a cluster's ACL rules and access tokens.
//!
//! These types are part of the wire format. A released operation must never change, and a new operation takes
//! the next unused number.

use atomix_protocol::access::{AccessToken, Right};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use thiserror::Error;

use crate::wire::path::full_path;

crate::operations! {
    /// The operations that read and change a cluster's ACL rules and access tokens.
    pub struct PermissionOperations;
    commands {
        /// Adds ACL rules atomically. The reply is `true` if at least one of the rules is new.
        1: Add(rules: Vec<Rule>) -> Result<bool, PermissionRefusal> [without_data],
        /// Removes ACL rules atomically. The reply is `true` if at least one of the rules existed.
        2: Remove(rules: Vec<Rule>) -> Result<bool, PermissionRefusal> [frees],
        /// Removes all ACL rules, but keeps the access tokens.
        3: Clear() -> () [frees],
        /// Stores the hash of a client's access token. The reply is the ID of the token.
        4: AddToken(client: String, hash: [u8; 32]) -> Result<u64, PermissionRefusal> [without_data],
        /// Removes an access token. The reply is `true` if the token existed.
        5: RemoveToken(id: u64) -> bool [frees],
    }
    queries {
        /// Returns all ACL rules and access tokens.
        6: List() -> Listing,
    }
    close { 7 }
}

/// An ACL rule, which gives one client one permission for a path prefix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rule {
    /// The name of the client, as established by its certificate or access token.
    pub client: String,
    /// The path that the rule covers, along with all paths below it. For example, `/jobs` covers
    /// `/jobs/nightly`, but not `/jobs2`.
    pub prefix: String,
    /// The permission that the rule gives to the client.
    pub right: Right,
}

impl Rule {
    /// Creates a rule that gives `client` the permission `right` at `prefix` and below it.
    ///
    /// The prefix is normalized, so `jobs` and `/jobs/` both mean `/jobs`.
    #[must_use]
    pub fn new(client: &str, right: Right, prefix: &str) -> Self {
        let prefix = full_path(prefix);
        // Leave `//` invalid instead of shortening it to `/`. Otherwise, an empty variable in a script could
        // grant permissions on every path.
        let prefix = prefix.strip_suffix('/').filter(|rest| rest.len() > 1).unwrap_or(&prefix);
        Rule { client: client.into(), prefix: prefix.into(), right }
    }

    /// Describes the characters in the prefix that were almost certainly copied by accident, if there are
    /// any. Such a rule would match nothing.
    ///
    /// Only clients check this. The servers must keep accepting these rules, because old logs may have them.
    #[doc(hidden)]
    #[must_use]
    pub fn stray_characters(&self) -> Option<&'static str> {
        let is_invisible = |c: char| {
            c.is_control()
                || matches!(c, '\u{ad}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2060}' | '\u{feff}')
                || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{61c}')
        };
        let is_quoted = |quote: char| {
            self.prefix.strip_prefix('/').is_some_and(|rest| rest.starts_with(quote) && rest.ends_with(quote))
        };
        if self.prefix.contains(is_invisible) {
            Some(
                "contains an invisible character, such as the carriage return in a file that was saved on \
                 Windows",
            )
        } else if self.prefix.split('/').any(|name| name != name.trim()) {
            Some("has whitespace at the start or end of a name")
        } else if is_quoted('"') || is_quoted('\'') {
            Some("includes the quotes around it")
        } else {
            None
        }
    }
}

/// The ID and owner of an access token. The secret itself is not included.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenInfo {
    /// The ID that an operator uses to remove the token. Newer tokens have higher IDs.
    pub id: u64,
    /// The name of the client that the token authenticates.
    pub client: String,
}

/// All ACL rules and access tokens of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// The ACL rules, ordered by client and then by prefix.
    pub rules: Vec<Rule>,
    /// The access tokens, ordered by ID.
    pub tokens: Vec<TokenInfo>,
}

/// The reason why the cluster rejected a change to its ACL rules or access tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum PermissionRefusal {
    /// The client name is invalid. A name consists of 1 to 128 letters, digits or the characters `-_.@`, and
    /// starts with a letter or a digit.
    #[error(
        "a client name must consist of 1 to 128 letters, digits or the characters `-_.@`, and start with a \
         letter or a digit"
    )]
    BadName,
    /// The prefix is invalid. A prefix is either `/` or a path such as `/jobs`, and can't contain `*`. It
    /// also can't have surrounding quotes, invisible characters, or whitespace at the start or end of a name.
    #[error(
        "a prefix must be `/` or a path such as `/jobs`, without quotes, invisible characters or whitespace \
         around a name; leave out `*`, because a prefix already covers all paths below it"
    )]
    BadPrefix,
    /// The change would leave no client with the `manage` permission at `/`, so nobody could change the rules
    /// afterward.
    #[error(
        "this change would leave no client able to change the rules; first grant a client the `manage` \
         permission at `/`"
    )]
    NoManager,
    /// The change would exceed the limit on the number of ACL rules or access tokens.
    #[error("a cluster can have at most 4,096 rules and 4,096 tokens; remove any that are no longer needed")]
    TooMany,
    /// The access token can't be added. It is too short or too long, already belongs to another client, or
    /// was meant for the anonymous client.
    #[error("a token must be 16 to 256 bytes long and belong to exactly one client other than `anonymous`")]
    BadToken,
}

/// Returns the SHA-256 hash of an access token. The log and snapshots store only this hash, never the token
/// itself.
#[must_use]
pub fn hash(token: &AccessToken) -> [u8; 32] {
    Sha256::digest(token.expose()).into()
}
