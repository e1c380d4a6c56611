//! What a command needs when it runs beside the agent instead of on the user's machine.

use std::path::PathBuf;

/// The working directory of such a command.
pub(crate) const COMMAND_FOLDER: &str = "/eyrie-command";

/// What a command needs beside the agent's configuration. All paths are absolute paths of the user's machine.
#[derive(Debug, Clone, Default)]
pub struct Needs {
    /// The command queries the agent at the agent's own address.
    pub asks_agent: bool,
    /// The command writes to Milvus's objects, which the agent can only read if they are on a volume.
    pub writes_objects: bool,
    /// The key file that the command would find in its working directory.
    pub found_key: Option<PathBuf>,
    /// The files that the command's flags name for reading.
    pub read_files: Vec<PathBuf>,
    /// The files that the command's flags name for writing.
    pub written_files: Vec<PathBuf>,
    /// The value of `TZ` that gives the command the user's local time.
    pub time_zone: Option<String>,
    /// Whether the command's input and output are a terminal.
    pub has_terminal: bool,
}
