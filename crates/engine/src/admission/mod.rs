//! Admitting clients and their requests: what a client may do, and how much.

pub(crate) mod access;
pub(crate) mod conditions;
pub(crate) mod limits;
pub(crate) mod origin;
pub(crate) mod quotas;
pub(crate) mod sessions;
pub(crate) mod sizes;
