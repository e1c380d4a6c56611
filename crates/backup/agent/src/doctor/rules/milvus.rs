//! Whether the store and a backup suit the Milvus that uses the store.

use eyrie_archive::wording::plural;
use eyrie_milvus_formats::UnsupportedLayout;

use super::{Findings, Severity};
use crate::doctor::model::Observations;

impl Findings<'_> {
    /// Metadata that a backup does not support.
    pub(super) fn of_metadata(&mut self, seen: &Observations) {
        match seen.metadata.as_ref().and_then(|milvus| milvus.refusal.as_ref()) {
            None => {}
            Some(UnsupportedLayout::MetadataElsewhere { root }) => {
                let what = format!(
                    "Milvus at `{root}` has no metadata in this store: this Milvus is new, or uses metastore.type: \
                     tikv"
                );
                self.add(
                    Severity::Note,
                    "milvus-elsewhere",
                    "cluster",
                    what,
                    "If Milvus uses TiKV, back up TiKV with its own tools",
                );
            }
            Some(UnsupportedLayout::UnknownKeys { root, count, first }) => {
                let what = format!(
                    "Milvus at `{root}` has {} that this release of Eyrie does not know (the first is `{first}`). So a \
                     backup archives everything below Milvus's root path, and lists that path after each change",
                    plural(*count, "key")
                );
                let then = "Backups are still complete. A newer release of Eyrie may make them smaller and faster";
                self.add(Severity::Warning, "milvus-keys", "cluster", what, then);
            }
        }
    }

    /// Sizing rules of thumb by the size of Milvus. If its rows are not known, a segment counts as a million.
    pub(super) fn of_size(&mut self, seen: &Observations) {
        let Some(milvus) = seen.milvus.filter(|milvus| milvus.segments > 0) else { return };
        let (scale, nodes, cores, gib) = match milvus.rows.map_or(milvus.segments, |rows| rows.div_ceil(1_000_000)) {
            ..=1 => return,
            2..=10 => ("10 million", 3, 1, 2),
            11..=100 => ("100 million", 3, 2, 4),
            _ => ("more than 100 million", 3, 4, 8),
        };
        let at_most = if milvus.counts_dropped_segments { "at most " } else { "" };
        let size = format!(
            "Milvus has {} and {at_most}{} here, up to {scale} vectors",
            plural(milvus.collections, "collection"),
            plural(milvus.segments, "segment")
        );
        let voters = seen.listed.iter().filter(|member| !member.learner).count();
        // A learner has its own finding.
        if voters > 0 && seen.listed.len() < nodes {
            let what = format!("{size}: {nodes} members are recommended, and the cluster has {voters}");
            let save = self.commands.save_snapshot(None);
            let then = format!("Use three members on three machines; until then, save snapshots often: {save}");
            self.add(Severity::Warning, "few-members", "cluster", what, then);
        }
        let (here_cores, here_bytes) = seen.machine;
        let small = here_cores < cores || (here_bytes >> 20) + 512 < gib << 10;
        if seen.members.iter().any(|member| member.local) && here_cores > 0 && small {
            let what = format!(
                "{size}: {} and {gib} GiB are recommended for the store alone, and this machine has {} and {} GiB",
                plural(cores as u64, "core"),
                plural(here_cores as u64, "core"),
                here_bytes >> 30
            );
            self.add(
                Severity::Warning,
                "small-machine",
                "host",
                what,
                "Move the store to a larger machine, or to a dedicated one",
            );
        }
    }
}
