//! The collections whose restore no count can verify. They are restored, but replace nothing, and count as failed.

use eyrie_milvus_formats::Doubt;

use super::plan::{Action, Item};
use super::{Origin, Run};
use crate::{Error, ErrorKind, Result};

impl Run<'_> {
    /// Fails if an existing collection would be dropped for one that cannot be verified.
    pub(super) fn refuse_doubtful_replacement(&self, item: &Item) -> Result<()> {
        let Some(doubt) = self.find_doubt(item).filter(|_| item.action == Action::DropAndCreate) else { return Ok(()) };
        let what = format!(
            "{} is not replaced, because the restored rows could not be verified: {doubt}; nothing was changed",
            item.target
        );
        Err(Error::new(ErrorKind::Unsupported, what)
            .advise("restore the collection under another name with -s or --rename, and compare the two collections"))
    }

    /// Fails if the restored rows are not verified.
    pub(super) fn check_certain(&self, item: &Item, rows: u64) -> Result<()> {
        let Some(doubt) = self.find_doubt(item) else { return Ok(()) };
        let what = format!("Milvus counts {rows} rows, but whether they are the right ones is unknown: {doubt}");
        Err(Error::new(ErrorKind::Unfinished, what)
            .advise("check the rows and the schema before you use the collection"))
    }

    fn find_doubt(&self, item: &Item) -> Option<String> {
        if let Origin::Backup(_, Some(manifest)) = self.origin
            && let Some(failed) =
                manifest.failed.iter().find(|one| one.database == item.source.database && one.name == item.source.name)
        {
            return Some(format!("the backup of this collection is incomplete: {}", failed.why));
        }

        match self.exported_rows.get(item.final_name()) {
            // Milvus takes the schema from its own export.
            Some(exported) => exported.doubt.clone(),
            None => item.collection.schema.as_ref()?.find_unknown().map(|field| Doubt::Field(field).to_sentence()),
        }
    }
}
