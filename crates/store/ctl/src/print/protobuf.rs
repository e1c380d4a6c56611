//! The `protobuf` output format: the encoded response without a line break.

use super::{Printer, Reply};
use crate::exit::CommandResult;
use crate::screen;

/// Printer of the `protobuf` format.
pub(super) struct Protobuf;

impl Printer for Protobuf {
    fn format(&self) -> &'static str {
        "protobuf"
    }

    fn reply(&self, reply: &dyn Reply) -> CommandResult {
        screen::out(reply.bytes());
        Ok(())
    }
}
