//! Gives the tests of this crate the stack that the program gives to its threads.
//!
//! They restore on the thread of the test, and unoptimized that needs more than 2 MiB. As a setting of the workspace, the
//! variable would also reach the program under test, and hide a stack that is too small there.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=RUST_MIN_STACK=8388608");
}
