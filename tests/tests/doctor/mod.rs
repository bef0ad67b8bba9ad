//! Tests each of the doctor's findings by putting servers in the situation that should trigger it.

mod clients;
mod copies;
mod disks;
mod faults;
mod members;
mod servers;
mod setups;
mod shards;
mod state;
mod wire_texts;

type Test<T = ()> = Result<T, Box<dyn std::error::Error>>;
