//! The `eyrie` binary. Its code is a library, which Cargo can compile while other crates are still being optimized.

fn main() {
    eyrie::main()
}
