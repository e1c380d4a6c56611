//! `restore secondary`, and how the subcommands of `restore` relate to a plain `restore`.

use eyrie_milvus_logical::secondary::{self, Filled, Options, StandbyPlan};
use eyrie_milvus_logical::{Clients, Error};
use eyrie_text::{byte_size, plural};
use serde_json::json;

use super::restore::Restore;
use super::resume::Unfinished;
use super::{Context, DONE, list};
use crate::progress::Output;

#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(super) struct RestoreCommand {
    #[command(subcommand)]
    target: Option<Target>,
    #[command(flatten)]
    plain: Option<Restore>,
}

#[derive(clap::Subcommand)]
enum Target {
    /// Initialize a new standby cluster, so that replication (CDC) can continue from the backup
    Secondary(Secondary),
    /// Continue a restore that has begun with --enable_resume
    Resume(Unfinished),
    /// Abandon such a restore, and delete its temporary copies; the rows that it has restored stay
    Cleanup(Unfinished),
}

#[derive(clap::Args)]
struct Secondary {
    /// Name of the backup
    #[arg(short, long, value_name = "NAME")]
    name: String,
    /// ID of the cluster that was backed up, as in the replicate configuration
    #[arg(long = "source_cluster_id", value_name = "ID")]
    source_cluster_id: String,
    /// ID of the standby cluster, as in the replicate configuration
    #[arg(long = "target_cluster_id", value_name = "ID")]
    target_cluster_id: String,
    /// Not supported
    #[arg(long = "enable_resume", hide = true)]
    enable_resume: bool,
    /// Check the backup and the target, print what would be done, and change nothing
    #[arg(long)]
    dry_run: bool,
}

impl RestoreCommand {
    pub(super) async fn run(&self, context: &Context) -> Result<i32, Error> {
        match (&self.target, &self.plain) {
            (Some(Target::Secondary(secondary)), _) => secondary.run(context).await,
            (Some(Target::Resume(unfinished)), _) => unfinished.resume(context).await,
            (Some(Target::Cleanup(unfinished)), _) => unfinished.clean_up(context).await,
            (None, Some(plain)) => plain.run(context).await,
            // clap has already required the backup name.
            (None, None) => Ok(DONE),
        }
    }
}

impl Secondary {
    async fn run(&self, context: &Context) -> Result<i32, Error> {
        if self.enable_resume {
            return Err(secondary::refuse_resumption());
        }
        let name = list::name(&self.name)?;
        let options = Options::new(&self.source_cluster_id, &self.target_cluster_id)?;
        let clients = Clients::open(&context.settings).await?;
        if self.dry_run {
            planned(context.output, &secondary::plan(&clients, &context.settings, &name, &options).await?);
            return Ok(DONE);
        }

        let stop = Box::pin(async {
            // If the signal handler cannot be installed, Ctrl-C ends the process immediately.
            if tokio::signal::ctrl_c().await.is_err() {
                std::future::pending::<()>().await;
            }
        });
        let settings = &context.settings;
        let filled =
            secondary::restore(&clients, settings, &name, &options, &context.progress("restore"), stop).await?;
        finished(context.output, &filled);
        Ok(DONE)
    }
}

fn planned(output: Output, plan: &StandbyPlan) {
    let collections = plan.collections.iter().map(|one| {
        json!({
            "name": one.name.to_string(), "id": one.id, "rows": one.rows, "bytes": one.bytes,
            "segments": one.segments, "indexes": one.indexes, "load": one.load,
        })
    });
    let event = json!({
        "event": "plan", "databases": plan.databases, "collections": collections.collect::<Vec<_>>(),
        "users": plan.users, "warnings": plan.warnings,
    });

    let mut page = String::new();
    for database in &plan.databases {
        page += &format!("would create database {database}\n");
    }
    for one in &plan.collections {
        page += &format!(
            "would create {} with the id {}: {} rows including deleted rows, {}, {}, {}{}\n",
            one.name,
            one.id,
            one.rows,
            plural(one.segments as u64, "segment"),
            byte_size(one.bytes),
            plural(one.indexes as u64, "index"),
            if one.load { ", and load it" } else { "" }
        );
    }
    if let Some(users) = plan.users {
        page +=
            &format!("would add missing roles, grants and users; the backup has {}\n", plural(users as u64, "user"));
    }
    plan.warnings.iter().for_each(|warning| page += &format!("Warning: {warning}\n"));
    output.print(&event, &page);
}

fn finished(output: Output, filled: &Filled) {
    let done = filled.collections.iter().map(|(name, rows)| json!({ "name": name.to_string(), "rows": rows }));
    let event = json!({ "event": "restored", "done": done.collect::<Vec<_>>(), "failed": [] });

    let mut page = String::new();
    for (name, rows) in &filled.collections {
        page += &format!("{name} restored: {}, counted by Milvus\n", plural(*rows, "row"));
    }
    page += "The secondary is complete up to the flush of the backup. Start replication (CDC) now.\n";
    output.print(&event, &page);
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        restore: RestoreCommand,
    }

    fn parse(line: &str) -> Result<RestoreCommand, String> {
        let parsed = Line::try_parse_from(std::iter::once("restore").chain(line.split_whitespace()));
        parsed.map(|line| line.restore).map_err(|error| error.to_string())
    }

    #[test]
    fn a_plain_restore_and_one_to_a_secondary_are_distinguished() {
        let plain = parse("-n one -s _r").unwrap();
        assert!(plain.target.is_none() && plain.plain.is_some());
        let ids = "--source_cluster_id a --target_cluster_id b";
        let Some(Target::Secondary(secondary)) = parse(&format!("secondary -n one {ids}")).unwrap().target else {
            panic!("it is no restore to a secondary")
        };
        assert_eq!((secondary.name.as_str(), secondary.target_cluster_id.as_str()), ("one", "b"));
    }

    #[test]
    fn what_is_missing_is_named() {
        assert!(parse("").err().unwrap().contains("--name"));
        assert!(parse("-s _r").err().unwrap().contains("--name"));
        assert!(parse("secondary -n one --source_cluster_id a").err().unwrap().contains("--target_cluster_id"));
    }
}
