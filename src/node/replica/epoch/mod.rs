//! Records how an epoch began, and with which state. An epoch is one generation of a cluster: it lasts from a
//! bootstrap, restore or recovery until the next one.

pub mod initial_state;
pub mod migration;
pub mod record;
pub mod recovery_record;
