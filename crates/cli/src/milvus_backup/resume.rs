//! `restore resume` and `restore cleanup`.

use eyrie_milvus_logical::restore::{self, TaskId};
use eyrie_milvus_logical::{Clients, Error};
use serde_json::json;

use super::restore::finished;
use super::{Context, DONE, FAILED};

#[derive(clap::Args)]
pub(super) struct Unfinished {
    /// The ID that `restore --enable_resume` has printed
    #[arg(long, value_name = "ID")]
    id: String,
}

impl Unfinished {
    pub(super) async fn resume(&self, context: &Context) -> Result<i32, Error> {
        let id = TaskId::parse(&self.id)?;
        let clients = Clients::open(&context.settings).await?;
        let (name, options) = restore::find_unfinished(&clients, &id).await?;

        let restored =
            restore::restore(&clients, &context.settings, &name, &options, &context.progress("restore")).await?;
        finished(context, &restored, options.rebuild_index, &format!("restore completed: {id}\n"));
        Ok(if restored.failed.is_empty() { DONE } else { FAILED })
    }

    pub(super) async fn clean_up(&self, context: &Context) -> Result<i32, Error> {
        let id = TaskId::parse(&self.id)?;
        let clients = Clients::open(&context.settings).await?;
        let incomplete = restore::clean_up(&clients, &context.settings, &id, &context.progress("cleanup")).await?;

        let names: Vec<String> = incomplete.iter().map(ToString::to_string).collect();
        let mut page = format!("The restore {id} is abandoned, and its temporary copies are deleted.\n");
        for name in &names {
            page += &format!("{name} stays INCOMPLETE: it may have only a part of the backup's rows.\n");
        }
        let event = json!({ "event": "abandoned", "id": id, "incomplete": names });
        context.print_result(&event, &page, &format!("restore cleanup completed: {id}\n"));
        Ok(DONE)
    }
}
