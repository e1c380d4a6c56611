//! Finds the configuration file where milvus-backup looks for it.

use std::path::{Path, PathBuf};

const USUAL_NAME: &str = "backup.yaml";

/// The file to read. A name without a folder is also looked for in `folder`, the value of `MILVUSCONF`, and in `configs`.
pub fn find_file(given: Option<&Path>, folder: Option<&Path>) -> Option<PathBuf> {
    let name = given.unwrap_or(Path::new(USUAL_NAME));
    // After a typing error in a folder, a file of the same name elsewhere may be that of another Milvus.
    let has_folder = name.parent() != Some(Path::new(""));
    let folders = [Some(Path::new("")), folder, Some(Path::new("configs"))].into_iter().flatten();
    let found = folders.filter(|_| !has_folder).map(|folder| folder.join(name)).find(|path| path.is_file());
    found.or(given.map(Path::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_without_a_folder_is_looked_for_elsewhere() {
        let folder = tempfile::tempdir().unwrap();
        let find = |given: Option<&str>| find_file(given.map(Path::new), Some(folder.path()));
        assert_eq!(find(None), None);

        let file = folder.path().join(USUAL_NAME);
        std::fs::write(&file, "#").unwrap();
        assert_eq!([find(None), find(Some(USUAL_NAME))], [Some(file.clone()), Some(file)]);
        assert_eq!(find(Some("typo/backup.yaml")), Some("typo/backup.yaml".into()));
    }
}
