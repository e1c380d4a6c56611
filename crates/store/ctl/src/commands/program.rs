//! `version`, `completion` and `options`.

use crate::context::Context;
use crate::exit::CommandResult;
use crate::tree::ETCDCTL;

/// `version`
pub(crate) async fn version(_: Context) -> CommandResult {
    ETCDCTL.print_version()
}

/// `completion bash|zsh|fish|powershell`
pub(crate) async fn completion(context: Context) -> CommandResult {
    ETCDCTL.print_completion(&context.parsed)
}

/// `options`
pub(crate) async fn options(_: Context) -> CommandResult {
    ETCDCTL.print_options()
}
