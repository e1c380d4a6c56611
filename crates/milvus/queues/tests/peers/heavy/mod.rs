//! The tests with real brokers, which need Java.

mod kafka;
mod pulsar;
