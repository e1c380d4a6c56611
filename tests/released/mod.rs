//! What earlier releases have stored, and the upgrade from the newest one. `README.md` describes the fixtures.

mod heavy;
mod stored_data;
