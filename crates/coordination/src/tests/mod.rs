//! Tests that involve several resources. Tests for a single resource are in that resource's directory.

mod delegation;
mod leaders;
mod recovery;
pub(crate) mod support;
