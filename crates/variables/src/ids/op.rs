//! The operations of an id generator. Wire format: a released operation never changes, and a new one gets the
//! next number.

use atomix_resource::operations;

operations! {
    /// The operations of an id generator.
    pub struct IdOperations;
    commands {
        /// Reserves ids: those that the index of this command names.
        1: Take() -> () [without_data],
    }
    queries {}
    close { 2 }
}
