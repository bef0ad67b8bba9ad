//! The building blocks of the contract suite's tables and tests.

#[macro_use]
mod table;

mod call;
mod input;
mod stage;
mod tasks;
mod trial;

pub(crate) use self::call::{Call, Outcome, PATIENCE, catch};
pub(crate) use self::input::{Argument, Input, Item, Trap, user_code};
pub(crate) use self::stage::{OUTAGE, Stage, Verdict, run_costly_line, run_line, run_line_on};
pub(crate) use self::table::{Kind, Pending, Row, Step, Table, TableOf};
pub(crate) use self::tasks::{Background, burst, burst_calls};
pub(crate) use self::trial::Trial;
