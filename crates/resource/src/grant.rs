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

pub use crate::client::grant::hold::{Hold, Loss, Lost, WeakHold};
pub use crate::client::grant::pending::{Pending, Queued};
pub use crate::client::grant::requests::{Denied, Granting, Requests};
#[doc(hidden)]
pub use crate::client::grant::running::run_while_valid;
pub use crate::state::grant::capacity::{Capacity, Exclusive, Permits};
pub use crate::state::grant::grants::Grants;
pub use crate::wire::grant::{GrantEvent, Refusal, Verdict, Wait};
