//! The file that maps old primary keys to the ones that Milvus has generated instead.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use eyrie_milvus::salvage::PrimaryKey;

use crate::{Error, ErrorKind, Result};

const HEADER: &str = "old_key,new_key";

/// A CSV file that only grows. Generated keys are digits, even in a text field, so nothing is quoted.
#[derive(Debug)]
pub(super) struct KeyMap {
    pub(super) path: PathBuf,
    /// The length of its complete lines.
    len: usize,
}

impl KeyMap {
    /// Reads the pairs of earlier runs. Refuses any other file.
    pub(super) fn read(path: &Path, has_text_keys: bool) -> Result<(Self, Vec<(PrimaryKey, PrimaryKey)>)> {
        let bytes = match std::fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read.map_err(|cause| Error::local("read", path, cause))?,
        };
        // a crash may have cut the last line
        let len = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        let text = String::from_utf8_lossy(&bytes[..len]);
        let mut lines = text.trim_start_matches('\u{feff}').lines().filter(|line| !line.is_empty());

        let parse_key = |text: &str| match has_text_keys {
            true => Some(PrimaryKey::Text(text.as_bytes().into())),
            false => text.parse().ok().map(PrimaryKey::Number),
        };
        let is_map = bytes.is_empty() || lines.next() == Some(HEADER);
        let pairs = lines.map(|line| line.split_once(',').and_then(|(old, new)| parse_key(old).zip(parse_key(new))));
        let pairs = pairs.collect::<Option<_>>().filter(|_| is_map).ok_or_else(|| {
            Error::new(ErrorKind::Request, format!("{} exists, and is not a map of keys", path.display()))
                .advise("name a new file in --new-keys")
        })?;
        Ok((Self { path: path.to_owned(), len }, pairs))
    }

    /// Appends pairs durably. Creates the file, even without any.
    pub(super) fn append<'k>(&mut self, pairs: impl Iterator<Item = (&'k PrimaryKey, &'k PrimaryKey)>) -> Result<()> {
        let header = (self.len == 0).then(|| format!("{HEADER}\n"));
        let text: String = header.into_iter().chain(pairs.map(|(old, new)| format!("{old},{new}\n"))).collect();
        let write = || {
            let mut file = File::options().create(true).append(true).open(&self.path)?;
            file.set_len(self.len as u64)?;
            file.write_all(text.as_bytes())?;
            file.sync_data()
        };
        write().map_err(|cause| Error::local("write", &self.path, cause).advise("name another file in --new-keys"))?;
        self.len += text.len();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_line_is_replaced_and_another_file_is_left_alone() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("keys.csv");
        let number = PrimaryKey::Number;
        std::fs::write(&path, "old_key,new_key\r\n1,11\r\n2,1").unwrap();

        let (mut map, pairs) = KeyMap::read(&path, false).unwrap();
        assert_eq!(pairs, [(number(1), number(11))]);
        map.append([(&number(2), &number(12))].into_iter()).unwrap();
        assert_eq!(KeyMap::read(&path, false).unwrap().1, [(number(1), number(11)), (number(2), number(12))]);

        for other in ["notes", "id,price\n1,2\n"] {
            std::fs::write(&path, other).unwrap();
            assert!(KeyMap::read(&path, false).is_err(), "{other}");
        }
    }
}
