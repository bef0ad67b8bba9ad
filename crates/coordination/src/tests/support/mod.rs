//! Fixtures that the tests of several resources share.

pub(crate) mod model;
