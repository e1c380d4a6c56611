//! Reads text written by users (configuration, secrets and certificates), and formats text for them.
//!
//! ```text
//! bytes ─▶ decode: byte-order mark, UTF-16, line ends ─▶ flaws: errors of copied text ─▶ text
//! text  ─▶ yaml: settings keep their source text    pem: certificates and keys    value: variables, paths, endpoints
//! message ─▶ redact: secrets ─▶ output: control characters ─▶ terminal, log, notice, JSON
//! ```
//! Unambiguous deviations are accepted. For others, the error has the line, the cause and a solution. Errors never
//! contain the content of a file, because it may be a secret.
//!
//! # Text for users
//!
//! | for | use |
//! |---|---|
//! | the form of an error: what failed, what is safe, the next step | `error_type!`; `error_message`, `error_line` |
//! | names from users, in text and in commands | `printable`, `shell_word` |
//! | hiding secrets and control characters in every output | `safe_text`, `safe_json` |
//! | a proposed command, with the user's `--config` or `--archive` | `command!`; `advice!` for a sentence, `command_name!` for a name alone |

pub mod build;
mod command;
mod decode;
mod error;
mod failure;
mod flaws;
mod format;
mod output;
mod pem;
mod read;
mod redact;
mod secret;
mod value;
pub mod yaml;

pub use command::{Advice, AdvicePart, ArchiveFlags, MAIN_COMMANDS, ProposedCommand, name_program};
pub use error::{Flaw, ReadError};
pub use failure::{Advised, Explain, Remedial};
pub use format::{
    ROW_RANGES_NOTE, byte_size, count_range, describe_lost_writes, error_line, error_message, os_error, plural,
    plural_range, printable, shell_word,
};
pub use output::{safe_json, safe_text};
pub use pem::{pem, read_pem};
pub use read::{decode, read, read_lossy, read_within};
pub use redact::{hide_secrets, may_contain_secret, remember_secret, strip_address, suggests_secret};
pub use secret::{read_secret, secret_of_variable};
pub use value::{bracketed, integer, list, path, truth, variable};

/// Maximum size of files with settings, schemas or lists. A schema copied from the description of a large backup has
/// some megabytes.
pub const TEXT_BYTES_MAX: u64 = 64 << 20;
/// Maximum size of a secret: enough for a key or a service account, and it rejects a path to a database.
pub const SECRET_BYTES_MAX: u64 = 64 << 10;
/// Maximum size of a certificate file. A bundle of all public CAs has less than a megabyte.
pub const PEM_BYTES_MAX: u64 = 64 << 20;
