//! Test applications that use the data resources under random faults, and check the guarantees in their
//! documentation.
//!
//! | Module | What it checks |
//! |---|---|
//! | [`subjects`] | Concurrent calls and watches match a reference model, using [`linearizability`]. |
//! | [`bulk`] | Calls that take several requests, such as paging, copying and range removal, miss nothing. |
//! | [`expiry`] | Entries with a TTL never expire early, but do expire eventually. |
//! | [`delivery`] | A queue item has one holder at a time, and every task ends up done or dead. |
//! | [`tasks`] | During a rolling deployment, each task has one valid owner and one outcome. |
//! | [`transactions`] | Transactions are strictly serializable, and atomic for tasks and views. |
//! | [`management`] | Creating, listing and deleting resources, closing clients, and IDs all work. |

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
