//! Tests of the job that issues invoices.

mod fenced;
mod logic;
mod unfenced;
