//! Delegated sessions, which let a caller without an Atomix client hold locks and permits through any
//! gateway.
//!
//! A gateway opens an ordinary session, [delegates](Command::Delegate) it to the cluster, and drops its
//! client. From then on, the registry does the client's job. It tracks what the session holds or waits for
//! (its *holdings*), processes the events for those holdings, and ends the session if the caller becomes
//! unresponsive.
//!
//! Each of the caller's requests becomes one command, which a gateway sends in its own session. Gateways
//! therefore keep no state, and the caller can use a different gateway for every request.
//!
//! Each holding opens the resource as a separate instance, and its request always has the sequence number
//! [`REQUEST`]. This lets a gateway encode the commands that release a holding in advance. As a result, the
//! registry needs to know very little about the resource type; see [`Holdable`].
//!
//! Between two polls by the caller, a waiting request is *absent*. It keeps its position in the queue, but
//! the resource skips it, because the caller already got a response and may never poll again.

pub use crate::client::delegation::{
    Wakes, await_delivery, can_contend, check_completions, check_listening, check_shards, is_available,
    open_error, reply_of, send, send_storing,
};
pub use crate::state::delegation::{Commands, Held, Holdable, Standing};
pub use crate::wire::delegation::{
    Action, Answer, Ask, Call, Command, DONE, Key, Loss, Name, Origin, Poll, Promise, REQUEST, Renewal,
    Shortage, Terms, digest, keyed_terms,
};
