//! Reservations, which reduce conflicts when many clients update the same key concurrently.
//!
//! An update reads a key, computes a new value, and writes that value only if the key hasn't changed. When n
//! updates run concurrently, only one of them succeeds. If the others simply retried, the number of writes
//! would grow with n², and a slow caller might never succeed. Updates therefore wait in two first-come,
//! first-served queues:
//!
//! - Updates from the same client wait for each other inside that client (see [`Updates`]). The updates of
//!   maps and values that wait together share one read, and submit their writes together.
//! - An update whose write failed asks the servers for a reservation (see [`Reservations`]). While a key has
//!   reservations, reads by other updates report that, and those updates ask for a reservation too.
//!
//! Without contention, an update still costs only one read and one write.
//!
//! Reservations are advisory. It is the conditional write that prevents lost updates, and plain writes ignore
//! reservations. The servers can therefore safely take a reservation away from a caller that is stuck. If the
//! servers don't support reservations, the client falls back to waiting for a random, increasing time between
//! attempts.

#[doc(hidden)]
pub use crate::client::reservations::exchange::{ConditionalWrite, Exchangeable, Next, Stored, Terms};
pub use crate::client::reservations::{Reservable, Update, Updates};
pub use crate::state::reservations::Reservations;
pub use crate::wire::reservations::{KeyHash, Reservation, ReservationRequest};
