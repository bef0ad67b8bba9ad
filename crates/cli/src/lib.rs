//! The binary `atomix`. A program whose servers have their own resources calls [`run`], and is then such a
//! binary itself.
//!
//! Only [`run()`] and [`run_over`] are an interface for programs. To use a cluster, depend on the crate
//! `atomix`. The commands use its public interface too. The other public modules are for the tests and
//! benchmarks of this project.
//!
//! | module | content |
//! |---|---|
//! | `run` | reads the command line, and runs the command |
//! | `args` | the command line, with its help texts |
//! | `serve`, `dev`, `admin` | `atomix serve`, `atomix dev`, and their admin address |
//! | `logging`, `reload` | the log of a server, and what it reloads at SIGHUP |
//! | `config`, `sources` | the layers of a server's settings, `atomix config`, and the reading of variables and files |
//! | `permit`, `cert`, `credentials` | `atomix permit`, `atomix cert`, and the certificate and token of a command |
//! | `map`, `set`, `queue`, `variable`, `topic` | commands for collections, variables and topics |
//! | `tasks` | `atomix tasks` |
//! | `coordination`, `group` | commands for locks, semaphores, elections, barriers, latches and groups |
//! | `job` | a command that runs while this process holds a lock or another grant |
//! | `management` | `atomix delete`, `resume`, `exists` and `list` |
//! | `backup` | `atomix backup` and `atomix restore` |
//! | `member` | `atomix member` |
//! | `log` | `atomix log` |
//! | [`status`] | `atomix status` |
//! | `demo` | `atomix demo` |
//! | [`cluster`] | a cluster of server processes on this machine |
//! | `session` | the session of a command |
//! | [`exit`] | exit codes and error messages |
//! | [`signals`] | signals, and the end of the parent process |
//! | [`table`], `lines`, `text`, `stderr` | output |

#![forbid(unsafe_code)]
// These macros panic, or block, if standard error can't be written. Use the module `stderr`.
#![deny(clippy::print_stderr, clippy::dbg_macro)]

#[cfg(not(target_os = "linux"))]
compile_error!(
    "the command line of Atomix runs on Linux: on other systems, use the crate `atomix` in a program"
);

mod admin;
mod args;
mod backup;
mod cert;
pub mod cluster;
mod config;
mod coordination;
mod credentials;
mod demo;
mod dev;
pub mod exit;
mod group;
mod job;
mod lines;
mod log;
mod logging;
mod management;
mod map;
mod member;
mod permit;
mod queue;
mod reload;
mod run;
mod serve;
mod session;
mod set;
pub mod signals;
mod sources;
pub mod status;
mod stderr;
pub mod table;
mod tasks;
mod text;
mod topic;
mod variable;

pub use crate::run::{run, run_over};
