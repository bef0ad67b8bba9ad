//! Tests that concern several resources. Each resource has its own tests in its folder.

mod delegation;
mod leaders;
mod recovery;
pub(crate) mod support;
