//! The contract of all handles: every public method runs against each line that applies to it.
//!
//! `docs/internals/contract-suite.md` states the contract, and shows how a resource joins this suite.
//!
//! | module | content |
//! |---|---|
//! | `tables` | for each handle, a table with one row for each method |
//! | `lines` | for each line of the contract, one test that runs all rows |
//! | `grants` | the table of all ways to run work under a grant, and the faults that each must withstand |
//! | `coverage` | the check that each public method has a row |
//! | `known_failures` | the rows that break a line today |
//! | `frame` | what tables and lines are made of |
//!
//! `ROWS=DistributedMap::put cargo test -p atomix-programs contract::` runs only the rows whose names
//! contain that text. Commas separate several texts.

#[macro_use]
mod frame;

mod coverage;
mod grants;
mod known_failures;
mod lines;
mod tables;
