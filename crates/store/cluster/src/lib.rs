//! What a member decides beside consensus and the state machine, without I/O.
//!
//! ```text
//! leases        when a lease ends, and what a renewal has to wait for
//! roster        which data directories belong to this cluster
//! admission     when a member with a new data directory may take part
//! auto          founding, joining and leaving without an operator
//! addresses     which peers a member talks to, and where
//! rivals        when another store keeps a member from serving
//! alarms        alarms that have to be raised or cleared
//! replacement   the steps that replace a member with corrupt data
//! forced        continuing alone after the other members are lost
//! ```
//! The server and the simulation both run this code. Time and random numbers are arguments.

mod addresses;
pub mod admission;
pub mod alarms;
pub mod auto;
pub mod forced;
pub mod leases;
pub mod replacement;
pub mod rivals;
pub mod roster;
#[cfg(test)]
mod testing;

pub use addresses::PeerAddresses;
pub use leases::LeaseClock;
pub use roster::Roster;
