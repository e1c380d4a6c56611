//! Tests of the queues through the public interface.

mod common;
mod config;
mod conformance;
mod rocksmq;
mod woodpecker;
mod woodpecker_uploads;
