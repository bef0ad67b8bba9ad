//! Fixtures that several tests share. This folder has no tests.

pub(crate) mod cases;
pub(crate) mod curl;
pub(crate) mod data_directory;
pub(crate) mod http;
pub(crate) mod jobs;
pub(crate) mod members;
pub(crate) mod namespace;
pub(crate) mod process;
pub(crate) mod run;
pub(crate) mod servers;
pub(crate) mod shell;
