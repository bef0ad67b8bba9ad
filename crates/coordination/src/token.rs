//! Types that identify the holder of a lock: its fencing token and its session.

use std::fmt;
use std::str::FromStr;

use atomix_resource::{Index, ParseError, SessionId};
use serde::{Deserialize, Serialize};

/// A fencing token: a number that increases with each new holder of a lock or leadership.
///
/// A holder should send its token with every read and write of the protected data. The receiver can then
/// reject late requests from previous holders, for example with a [`Fence`](crate::Fence).
///
/// You get a token from [`LockGuard::token`](crate::LockGuard::token) or
/// [`Leadership::epoch`](crate::Leadership::epoch). Its value is the number of the log entry in which the
/// lock or leadership was acquired, so successive tokens usually aren't consecutive.
///
/// ```
/// # use atomix_coordination::Token;
/// let (earlier, later) = (Token::from(7), Token::from(12));
/// assert!(earlier < later);
/// assert_eq!(later.to_string(), "12"); // For example, to pass it to a child process.
/// assert_eq!("12".parse(), Ok(later));
/// assert_eq!(u64::from(later), 12);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
// Implements L1 of protocol/locks.md.
pub struct Token(u64);

impl Token {
    /// A placeholder that is lower than every token that the cluster issues.
    pub(crate) const NONE: Token = Token(0);
}

impl From<u64> for Token {
    fn from(token: u64) -> Self {
        Token(token)
    }
}

impl From<Token> for u64 {
    fn from(token: Token) -> Self {
        token.0
    }
}

impl From<Index> for Token {
    fn from(index: Index) -> Self {
        Token(index.0)
    }
}

impl From<Token> for Index {
    fn from(token: Token) -> Self {
        Index(token.0)
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl FromStr for Token {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        text.parse().map(Token).map_err(|error| ParseError::new(text, "token", error))
    }
}

/// The current holder of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Holder {
    /// The session that holds the lock.
    pub session: SessionId,
    /// The fencing token that the session received when it acquired the lock.
    pub token: Token,
}
