//! The tests with real brokers, which need Java.

mod peer_kafka;
mod peer_pulsar;
