//! Test applications that use the coordination and messaging resources under random faults, and check the
//! guarantees in their documentation.
//!
//! | Module | Contents |
//! |---|---|
//! | `client` | The phases of a run: faults, progress after the faults, and a final audit |
//! | `guards` | The checker for every type of guard |
//! | `ledger` | The checker for messages, requests and remote tasks |
//! | `succession` | The checker for streams that all readers must see in the same order |
//! | All others | The tests for one resource or scenario |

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
