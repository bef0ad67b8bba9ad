//! Tests of the hall: alone, on real servers, and in the simulator.

mod hall;
mod served;
mod simulated;
