//! Tests the hall on its own, on real servers and in the simulator.

mod hall;
mod served;
mod simulated;
