//! The information that a server reports to operators about itself and its cluster.

pub(crate) mod audit;
pub(crate) mod elections;
pub(crate) mod interventions;
pub(crate) mod outage;
pub(crate) mod overview;
pub(crate) mod readiness;
pub(crate) mod setup;
pub(crate) mod stats;
pub(crate) mod status;
pub(crate) mod vacancies;
