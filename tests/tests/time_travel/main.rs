//! Looking at the past: `backup history`, `diff`, `open` and `drill --milvus`.

mod history;
mod opened;
mod real_milvus;
mod world;
