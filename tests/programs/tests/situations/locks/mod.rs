//! Scripted tests for locks, semaphores, elections, barriers and latches.

mod bursts;
mod kept_guards;
mod spawned;
mod waits;
