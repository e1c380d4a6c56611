//! A standalone `etcdctl` for tests and experiments.

fn main() {
    std::process::exit(eyrie_ctl::run("etcdctl", std::env::args_os().skip(1).collect(), no_files));
}

/// `etcdutl` is not available in this program.
fn no_files(_: Vec<std::ffi::OsString>) -> i32 {
    eprintln!("Error: this build has no etcdutl; use `eyrie ctl` or `etcdutl snapshot`");
    1
}
