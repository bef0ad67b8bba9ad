//! Situations of applications, each with one input: a burst, a large value, a stuck handler, a second handle.
//!
//! The suite in `../contract` runs every method against every line of the contract. These tests go deeper for
//! single resources.

mod bus;
mod clients;
mod elections;
mod groups;
mod guide;
mod locks;
mod maps;
mod queues;
mod reads;
mod streams;
mod tasks;
mod transactions;
mod validity;
mod vocabulary;
