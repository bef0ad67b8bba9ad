//! Decides whether to accept clients and their requests, based on permissions, limits and quotas.

pub(crate) mod access;
pub(crate) mod conditions;
pub(crate) mod default_quota;
pub(crate) mod doubters;
pub(crate) mod limits;
pub(crate) mod origin;
pub(crate) mod quotas;
pub(crate) mod sessions;
pub(crate) mod sizes;
pub(crate) mod waiting_period;
