//! A value: one variable of any serde type, which all clients share.
//!
//! A variable has a value or none. It belongs to no session, and stays until it is cleared, its time is up, or the resource is deleted.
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
//! [`DistributedValue::compare_and_set`] read first, and write if no other client has written meanwhile.
//!
//! **Watching.** [`Values`] begins with the present value, and then returns each later one, once and in
//! order. A program that is too slow gets an error, and never a gap.

mod handle;
pub mod op;
mod state;
#[cfg(test)]
mod tests;

pub use self::handle::{DistributedValue, ValueError, Values};
pub use self::state::Value;
