//! What a resource grants to the requests of clients: locks, permits, leadership.
//!
//! | type | what it is |
//! |---|---|
//! | [`Grants`] | part of a replicated state: all grants, and the requests that wait |
//! | [`Capacity`] | what can be granted at the same time |
//! | [`Verdict`], [`GrantEvent`] | what the resource answers |
//! | [`Requests`] | an open resource, and the requests of this process that wait |
//! | [`Hold`] | a grant that this process holds: how long it is valid, how its loss is noticed, how it is given back |
//! | [`WeakHold`] | a reference to a hold, through which a later request ends a lost grant |
//!
//! A call that requests something leaves nothing behind when it is dropped. If its grant is already on the
//! way, the grant is given back.

mod client;
mod state;
mod wire;

pub use self::client::hold::{Hold, Loss, Lost, WeakHold};
pub use self::client::pending::{Pending, Queued};
pub use self::client::requests::{Denied, Granting, Requests};
#[doc(hidden)]
pub use self::client::running::run_while_valid;
pub use self::state::capacity::{Capacity, Exclusive, Permits};
pub use self::state::grants::Grants;
pub use self::wire::{GrantEvent, Refusal, Verdict, Wait};
