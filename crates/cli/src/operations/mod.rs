//! The commands that operators use to inspect and manage a cluster, its backups and certificates, and the
//! data directories of stopped servers.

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
