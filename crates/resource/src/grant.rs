//! Building blocks for resources that hand out something that clients hold, such as locks, permits or
//! leadership.
//!
//! In this module, the thing that a client holds is called a *grant*.
//!
//! | Type | Purpose |
//! |---|---|
//! | [`Grants`] | Tracks the holders and the waiting requests, as part of the replicated state. |
//! | [`Capacity`] | Decides which requests can be granted at the same time. |
//! | [`Verdict`], [`GrantEvent`] | Tell a client what happened to its request. |
//! | [`Requests`] | Holds an open resource on the client, along with this process's waiting requests. |
//! | [`Hold`] | Represents a grant on the client. It tracks how long the grant is valid, detects its loss and releases it. |
//! | [`WeakHold`] | Refers to a [`Hold`], so that a later request can release a grant that was lost. |
//!
//! Requests are cancel safe. If you drop a call that is waiting, its request is withdrawn. If the resource
//! already granted the request, the grant is released.

pub use crate::client::grant::hold::{Hold, Loss, Lost, WeakHold};
#[doc(hidden)]
pub use crate::client::grant::owners::Owners;
pub use crate::client::grant::pending::{Pending, Queued};
pub use crate::client::grant::requests::{Denied, Granting, Requests};
#[doc(hidden)]
pub use crate::client::grant::running::run_while_valid;
#[doc(hidden)]
pub use crate::client::grant::waits::in_one_session;
pub use crate::state::grant::capacity::{Capacity, Exclusive, Permits};
pub use crate::state::grant::grants::Grants;
pub use crate::wire::grant::{GrantEvent, Refusal, Verdict, Wait};
