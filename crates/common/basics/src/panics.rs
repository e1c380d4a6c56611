//! Turns panics into errors, for libraries that may panic on a corrupt file.

use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

/// Exit code if a library panics again while unwinding. Rust would then abort the process without a message.
pub const EXIT_DAMAGED: i32 = 74;

thread_local! {
    /// Inside [`catch_panic`]: what to print before [`EXIT_DAMAGED`].
    static EXIT_MESSAGE: Cell<Option<&'static str>> = const { Cell::new(None) };
    /// Whether a panic was raised and is not caught yet.
    static IS_UNWINDING: Cell<bool> = const { Cell::new(false) };
}
static HOOK: Once = Once::new();

/// Runs `work`. After a second panic during the first, the process prints `exit_message` and exits.
///
/// # Errors
/// The message of a panic, which is not printed.
pub fn catch_panic<T>(exit_message: &'static str, work: impl FnOnce() -> T) -> Result<T, String> {
    HOOK.call_once(install_hook);
    let outer_message = EXIT_MESSAGE.replace(Some(exit_message));
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    EXIT_MESSAGE.set(outer_message);
    IS_UNWINDING.set(false);

    result.map_err(|payload| {
        let text = payload.downcast_ref::<&str>().map(ToString::to_string);
        text.or_else(|| payload.downcast_ref::<String>().cloned()).unwrap_or_else(|| "a library stopped".into())
    })
}

fn install_hook() {
    let previous = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        let Some(exit_message) = EXIT_MESSAGE.get() else { return previous(info) };
        if IS_UNWINDING.replace(true) {
            eprintln!("{exit_message}");
            std::process::exit(EXIT_DAMAGED);
        }
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_panic_becomes_an_error_also_when_calls_are_nested() {
        let outer = catch_panic("outer", || {
            assert_eq!(catch_panic("inner", || panic!("first")), Err::<(), _>("first".into()));
            panic!("second")
        });
        assert_eq!(outer, Err::<(), _>("second".into()));
        assert_eq!(catch_panic("none", || 7), Ok(7));
    }
}
