//! Programs that use the resources for data under drawn faults, and check what each resource's page promises.
//!
//! | module | what it checks |
//! |---|---|
//! | [`subjects`] | Concurrent calls and watches of each resource fit one reference model. [`linearizability`] is the checker. |
//! | [`bulk`] | Calls that take several steps: pages, current entries, copies, removal of ranges. |
//! | [`expiry`] | Entries with a time to live are not gone early, and are gone in the end. |
//! | [`delivery`] | Each item of a queue has one holder, and each task is done or dead. |
//! | [`tasks`] | Through a rolling deployment, each task has one valid owner and one end, and each tick has one task. |
//! | [`transactions`] | Transactions are strictly serializable, complete each task once, and reach views as a whole. |
//! | [`management`] | Creating, listing and deleting resources, closing a client, and ids. |

mod bulk;
mod delivery;
mod expiry;
mod item;
mod linearizability;
mod management;
mod program;
mod subjects;
mod tasks;
mod transactions;
