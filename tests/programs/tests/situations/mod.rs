//! Scripted tests that each put an application in one situation, such as a burst of calls, a large value, a
//! stuck handler or a second handle.
//!
//! The suite in `../contract` checks every method against the guarantees that all handles share. These tests
//! examine individual resources in more depth.

mod bus;
mod clients;
mod closing;
mod defaults;
mod elections;
mod full_cluster;
mod groups;
mod guide;
mod locks;
mod maps;
mod queues;
mod rate_limits;
mod reads;
mod service_types;
mod streams;
mod tasks;
mod transactions;
mod validity;
mod vocabulary;
mod waits;
