//! The file that maps old primary keys to the ones that Milvus has generated instead.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_milvus_formats::salvage::PrimaryKey;

const HEADER: &str = "old_key,new_key";
/// A generated key is a hybrid timestamp.
const GENERATED_DIGITS: usize = 18;
/// More than two keys can have.
const LINE_LEN_MAX: u64 = 1 << 17;

/// A CSV file that only grows. Generated keys are digits, even in a text field, so nothing is quoted.
#[derive(Debug)]
pub(super) struct KeyMap {
    pub(super) path: PathBuf,
}

impl KeyMap {
    /// Reads the pairs of earlier runs. Refuses any other file.
    pub(super) fn read(path: &Path, has_text_keys: bool) -> Result<(Self, Vec<(PrimaryKey, PrimaryKey)>)> {
        let bytes = match std::fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read.map_err(|cause| Error::local("read", path, cause))?,
        };
        let text = String::from_utf8_lossy(&bytes[..find_complete_len(&bytes)]);
        let mut lines = text.trim_start_matches('\u{feff}').lines().filter(|line| !line.is_empty());

        let parse_key = |text: &str| match has_text_keys {
            true => Some(PrimaryKey::Text(text.as_bytes().into())),
            false => text.parse().ok().map(PrimaryKey::Number),
        };
        let is_map = bytes.is_empty() || lines.next() == Some(HEADER);
        let pairs = lines.map(|line| line.split_once(',').and_then(|(old, new)| parse_key(old).zip(parse_key(new))));
        let pairs = pairs.collect::<Option<_>>().filter(|_| is_map).ok_or_else(|| {
            Error::new(
                ErrorKind::Request,
                format!("{} exists, but is not a CSV file of old and new keys", path.display()),
            )
            .advise("pass a new file to --new-keys")
        })?;
        Ok((Self { path: path.to_owned() }, pairs))
    }

    /// Appends pairs durably. Creates the file, even without any.
    pub(super) fn append<'k>(&self, pairs: impl Iterator<Item = (&'k PrimaryKey, &'k PrimaryKey)>) -> Result<()> {
        let lines: String = pairs.map(|(old, new)| format!("{old},{new}\n")).collect();
        let appended = self.append_lines(&lines);
        appended.map_err(|cause| Error::local("write", &self.path, cause).advise("pass another file to --new-keys"))
    }

    fn append_lines(&self, lines: &str) -> io::Result<()> {
        let mut file = File::options().create(true).read(true).append(true).open(&self.path)?;
        // The undo of another collection may use the same file. Some network file systems have no locks.
        let _ = file.lock();

        let start = file.metadata()?.len().saturating_sub(LINE_LEN_MAX);
        let mut end = Vec::new();
        file.seek(SeekFrom::Start(start))?;
        file.read_to_end(&mut end)?;
        end.truncate(find_complete_len(&end));
        file.set_len(start + end.len() as u64)?;

        let text = match end.last() {
            None => format!("{HEADER}\n{lines}"),
            Some(b'\n') => lines.to_owned(),
            Some(_) => format!("\n{lines}"),
        };
        file.write_all(text.as_bytes())?;
        file.sync_data()
    }
}

/// Leaves out a last line that a crash has cut. An editor may have removed only its line break.
fn find_complete_len(bytes: &[u8]) -> usize {
    let start = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
    let new_key = bytes[start..].split(|byte| *byte == b',').nth(1).unwrap_or_default();
    if new_key.len() >= GENERATED_DIGITS { bytes.len() } else { start }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_another_undo_stay_even_without_their_last_line_break() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("keys.csv");
        let (map, _) = KeyMap::read(&path, false).unwrap();
        let other = "old_key,new_key\n1,471511168458783348";
        std::fs::write(&path, other).unwrap();

        map.append([(&PrimaryKey::Number(2), &PrimaryKey::Number(12))].into_iter()).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), format!("{other}\n2,12\n"));
    }

    #[test]
    fn a_cut_line_is_replaced_and_another_file_is_left_alone() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("keys.csv");
        let number = PrimaryKey::Number;
        std::fs::write(&path, "old_key,new_key\r\n1,11\r\n2,1").unwrap();

        let (map, pairs) = KeyMap::read(&path, false).unwrap();
        assert_eq!(pairs, [(number(1), number(11))]);
        map.append([(&number(2), &number(12))].into_iter()).unwrap();
        assert_eq!(KeyMap::read(&path, false).unwrap().1, [(number(1), number(11)), (number(2), number(12))]);

        for other in ["notes", "id,price\n1,2\n"] {
            std::fs::write(&path, other).unwrap();
            assert!(KeyMap::read(&path, false).is_err(), "{other}");
        }
    }
}
