//! Commands of operators: for the members and permissions of a running cluster, for backups and certificates,
//! and for the data directory of a stopped server.

pub(crate) mod answers;
pub(crate) mod backup;
pub(crate) mod cert;
pub(crate) mod doctor;
pub(crate) mod log;
pub(crate) mod member;
pub(crate) mod permit;
pub(crate) mod session;
pub mod status;
pub(crate) mod upgrade;
