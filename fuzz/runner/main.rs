//! Runs one target under libFuzzer; `cargo xtask fuzz` builds and starts it.
//!
//! The arguments are libFuzzer's. `EYRIE_FUZZ_TARGET` names the target; without it, all are listed. Its valid inputs
//! are written to the folder `EYRIE_FUZZ_CORPUS`.
#![no_main]
#![allow(unsafe_code, reason = "libFuzzer's interface is one of C")]

mod allocation;

use std::path::PathBuf;
use std::sync::{LazyLock, Once};

use eyrie_disk::tables::EXIT_DAMAGED;
use eyrie_fuzz::Target;
use libfuzzer_sys::{fuzz_mutator, fuzz_target, fuzzer_mutate};

#[global_allocator]
static ALLOCATOR: allocation::Counting = allocation::Counting;

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let Ok(name) = std::env::var("EYRIE_FUZZ_TARGET") else {
        eyrie_fuzz::ALL.iter().for_each(|target| println!("{:16} {}", target.name, target.what));
        std::process::exit(0)
    };
    eyrie_fuzz::find(&name).unwrap_or_else(|| {
        eprintln!("there is no target {name}; `cargo xtask fuzz --list` names them");
        std::process::exit(2)
    })
});

fuzz_target!(init: write_corpus(&TARGET), |input: &[u8]| {
    static HANDLERS: Once = Once::new();
    HANDLERS.call_once(install_handlers);
    allocation::watch();
    (TARGET.run)(input);
});

fuzz_mutator!(|input: &mut [u8], len: usize, len_max: usize, seed: u32| {
    let len = fuzzer_mutate(input, len, len_max);
    // Most inputs get correct checksums again, or nothing behind a checksum would be reached.
    if let Some(fix_checksums) = TARGET.fix_checksums.filter(|_| !seed.is_multiple_of(4)) {
        fix_checksums(&mut input[..len]);
    }
    len
});

fn write_corpus(target: &Target) {
    let Some(dir) = std::env::var_os("EYRIE_FUZZ_CORPUS").map(PathBuf::from) else { return };
    for (number, input) in (target.corpus)().iter().enumerate() {
        std::fs::write(dir.join(format!("valid-{number}")), input).expect("write the corpus");
    }
}

/// Must follow libFuzzer's own setup, since exit handlers run in reverse order.
fn install_handlers() {
    /// If redb panics twice, the store exits with a message. libFuzzer would count that as a finding.
    extern "C" fn allow_exit_for_damaged_tables() {
        if std::thread::panicking() {
            // SAFETY: it only ends the process.
            unsafe { libc::_exit(EXIT_DAMAGED) }
        }
    }
    // Without a stack for signals, libFuzzer could not save an input that overflows the usual one.
    let stack = vec![0_u8; 1 << 20].leak();
    let stack = libc::stack_t { ss_sp: stack.as_mut_ptr().cast(), ss_flags: 0, ss_size: stack.len() };
    // SAFETY: the stack is never freed or used otherwise, zeros are a valid `sigaction`, and the handler does not unwind.
    unsafe {
        libc::sigaltstack(&stack, std::ptr::null_mut());
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGSEGV, std::ptr::null(), &mut action);
        action.sa_flags |= libc::SA_ONSTACK;
        libc::sigaction(libc::SIGSEGV, &action, std::ptr::null_mut());
        libc::atexit(allow_exit_for_damaged_tables);
    }
}
