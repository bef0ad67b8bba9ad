//! Delegated sessions: the cluster holds grants for a caller that has no client, and any gateway serves that
//! caller (L31).
//!
//! A gateway opens an ordinary session, [delegates](Command::Delegate) it, and drops its client. From then on
//! the registry does what the client did. It keeps the session's *holdings*, follows their events, and ends the
//! session when its caller is silent. Each request of the caller is one command, which a gateway sends in a
//! session of its own. So gateways keep nothing.
//!
//! Each holding has an instance of its own, and its request has the sequence [`REQUEST`]. So a gateway can encode
//! the commands that end a holding in advance, and the registry needs to know little of a kind: see
//! [`Holdable`].
//!
//! A request is *absent* between two polls. It keeps its place, but its resource passes over it, because the caller
//! has had its answer and may never ask again.

pub use crate::client::delegation::{
    Wakes, await_delivery, check_completions, is_available, open_error, reply_of, send,
};
pub use crate::state::delegation::{Commands, Held, Holdable, Standing};
pub use crate::wire::delegation::{
    Action, Answer, Ask, Call, Command, DONE, Key, Loss, Name, Origin, Poll, Promise, REQUEST, Renewal,
    Shortage, Terms, digest,
};
