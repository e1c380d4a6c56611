//! Looking at the past: `backup history`, `diff`, `open`, `drill --milvus` and the console.

mod birds;
mod console;
mod console_actions;
mod history;
mod isolation;
mod opened;
mod real_milvus;
mod real_milvus_restore;
mod world;
