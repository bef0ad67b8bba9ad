//! The contract suite, which checks every public method of every handle against the guarantees that all
//! handles make.
//!
//! A *row* calls one method, a *table* holds the rows for one type of handle, and a *line* checks one
//! guarantee by running the rows. `README.md` lists the guarantees, and explains how to add a resource.
//!
//! | Module | Contents |
//! |---|---|
//! | `tables` | A table for each handle |
//! | `lines` | The tests for each guarantee |
//! | `grants` | Every way to run code under a lock or other grant, and the faults that each must handle |
//! | `coverage` | The check that every public method has a row |
//! | `known_failures` | The rows that are known to fail |
//! | `frame` | The building blocks of tables and lines |
//!
//! `ROWS=DistributedMap::put cargo test -p atomix-programs contract::` runs only the rows whose names contain
//! the given text. Use commas to separate several names.

#[macro_use]
mod frame;

mod coverage;
mod grants;
mod known_failures;
mod lines;
mod tables;
