//! A resource of the program's own, whose commands declare their flags.

use std::collections::BTreeSet;

use atomix::resource::prelude::*;
use atomix_testkit::loopback::{Loopback, ready};

#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct Garage {
    cars: BTreeSet<u32>,
}

#[resource(kind = "fleet/garage", handle = DistributedGarage)]
impl Garage {
    #[command(1, repeatable, checks_first)]
    fn park(&mut self, car: u32) -> Result<(), String> {
        if self.cars.insert(car) { Ok(()) } else { Err(format!("car {car} is parked")) }
    }

    #[command(2, frees, for_readers)]
    fn fetch(&mut self, car: u32) -> bool {
        self.cars.remove(&car)
    }
}

pub fn register(registry: Registry) -> Registry {
    registry.with::<Garage>()
}

pub fn audit() -> crate::Result {
    let cluster = Loopback::new(register(Registry::new())).audit::<Garage>();
    let garage = ready(DistributedGarage::open(&cluster.session(), "/garage"))?;
    assert_eq!(ready(garage.park(7)), Ok(()));
    assert!(ready(garage.park(7)).is_err() && ready(garage.fetch(7))?);
    cluster.assert_undone();
    Ok(())
}
