//! Programs that use the resources for coordination and messaging under drawn faults. They check what each
//! resource's page promises.
//!
//! | module | content |
//! |---|---|
//! | `client` | the course of a run: faults, progress after them, and an audit of what is left |
//! | `guards` | the checker for all kinds of guards |
//! | `ledger` | the checker for messages, requests and tasks |
//! | `succession` | the checker for streams that have one order |
//! | the others | one test each |

mod barriers;
mod bus;
mod client;
mod election;
mod group;
mod guards;
mod ledger;
mod locks;
mod resizing;
mod revocations;
mod shards;
mod stalls;
mod succession;
mod topic;
