//! Each finding of the doctor, on servers that are in that situation.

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
