//! Reads from Milvus's sentences what its error codes do not tell.

/// Why a call has failed, where the next step depends on that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    /// The collection has no index.
    NoIndex,
    /// A segment does not exist any more.
    NoSegment,
    /// Milvus has no such import, not yet or no longer.
    NoImport,
    /// Milvus denies all writes.
    WritesDenied,
    /// A snapshot has this name already.
    SnapshotExists,
    /// A Milvus that replicates accepts only an import with a commit of its own.
    NeedsOwnCommit,
    /// The user lacks the privilege of the cluster that an import of binlogs needs.
    NeedsImportPrivilege,
    /// The collection is loaded without the field of this name.
    FieldNotLoaded(String),
    /// The request is invalid for this collection, whatever the state of Milvus.
    InvalidRequest,
}

impl Reason {
    /// The reason in a message. `call` is the name of a gRPC call, or a path of the REST API.
    pub(crate) fn parse(call: &str, message: &str) -> Option<Reason> {
        let (phrase, reason) = match call.trim_start_matches("/v2/vectordb/") {
            "describe_index" => ("index not found", Reason::NoIndex),
            "segments/describe" => ("not found", Reason::NoSegment),
            "jobs/import/describe" => ("import job does not exist", Reason::NoImport),
            "create_snapshot" => ("exist", Reason::SnapshotExists),
            "jobs/import/create" if message.contains("ImportBinlog") => ("ImportBinlog", Reason::NeedsImportPrivilege),
            "jobs/import/create" => ("auto_commit=true", Reason::NeedsOwnCommit),
            "search" => {
                let (before, _) = message.split_once("\" not loaded")?;
                return Some(Reason::FieldNotLoaded(before.rsplit_once("field \"")?.1.to_owned()));
            }
            _ => return None,
        };
        message.contains(phrase).then_some(reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusals_of_an_import_are_told_apart() {
        let parse = |message| Reason::parse("/v2/vectordb/jobs/import/create", message);
        assert_eq!(parse("PrivilegeImportBinlog: permission deny"), Some(Reason::NeedsImportPrivilege));
        assert_eq!(parse("auto_commit=true is not allowed"), Some(Reason::NeedsOwnCommit));
        assert_eq!(parse("PrivilegeImport: permission deny"), None);
    }
}
