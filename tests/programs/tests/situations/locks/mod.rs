//! Locks, semaphores, elections, barriers and latches.

mod kept_guards;
mod waits;
