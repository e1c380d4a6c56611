//! What earlier releases offered and wrote. `README.md` describes the fixtures beside these tests.

mod heavy;
mod interface;
mod stored_data;
