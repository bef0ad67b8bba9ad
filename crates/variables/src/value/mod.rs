//! A value: one variable of any serde type, which all clients share.
//!
//! A variable has a value or none. It belongs to no session, and stays until it is cleared, its time is up,
//! or the resource is deleted. A resource that never had a value is deleted when its last handle is dropped.
//! A client that recovers creates it again.
#![doc = example!(r#"
let leader: DistributedValue<String> = DistributedValue::open(&session, "/leader").await?;
let mut values = leader.watch().await?;
assert_eq!(values.next().await?, None); // no value yet
leader.set("ada").await?;
assert_eq!(values.next().await?, Some("ada".to_owned()));
assert!(leader.compare_and_set(Some(&"ada".to_owned()), None).await?);
assert_eq!(leader.get().await?, None);
"#)]
//!
//! **Writes** are linearizable, and take effect in the order of the calls. [`DistributedValue::update`] and
//! [`DistributedValue::compare_and_set`] read first, and write if no other client has written meanwhile. If
//! several clients do so at a time, they take turns in their order of arrival. So each needs about two
//! attempts at most.
//!
//! **Time to live.** [`DistributedValue::with_ttl`] and [`DistributedValue::set_for`] give the value a
//! deadline. [`DistributedValue::keeping_ttl`] keeps it, [`DistributedValue::ttl`] reads it,
//! [`DistributedValue::renew`] moves it, and [`DistributedValue::persist`] ends it.
//!
//! **Watching.** [`Values`] begins with the current value, and then returns each later one, once and in
//! order. A program that is too slow gets an error, and never a gap.

mod error;
mod handle;
pub mod op;
mod state;
#[cfg(test)]
mod tests;

pub use self::error::ValueError;
pub use self::handle::DistributedValue;
pub use self::handle::values::Values;
#[doc(hidden)]
pub use self::handle::versioned::write_versioned;
pub use self::handle::within::ValueWithin;
pub use self::state::Value;
