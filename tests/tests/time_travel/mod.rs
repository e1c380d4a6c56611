//! Looking at the past: `backup history`, `diff`, `open`, `drill --milvus` and the console.

mod console;
mod history;
mod opened;
mod real_milvus;
mod world;
