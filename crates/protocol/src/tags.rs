//! The tags that identify each type of command and query. The tag is the first byte of the request's body.
//!
//! These numbers are part of the wire format, and must never be reused. The responses to some queries start
//! with the same tag as the query.

pub const OPEN: u8 = 1;
pub const OPERATION: u8 = 2;
pub const DELETE: u8 = 3;
pub const EXISTS: u8 = 4;
pub const LIST: u8 = 5;
pub const DELIVERED: u8 = 6;
pub const RESUME: u8 = 7;
pub const LIST_SESSIONS: u8 = 40;
pub const LIST_PARTICIPANTS: u8 = 41;
pub const PROGRESS: u8 = 45;
pub const LIST_SIZES: u8 = 48;
pub const FIND_TROUBLES: u8 = 56;
pub const READING: u8 = 60;
pub const FIND_KIND: u8 = 61;
pub const TRANSACTION_SUPPORT: u8 = 62;
pub const DELEGATION: u8 = 63;
