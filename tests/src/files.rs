//! Reads folders and fixtures.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// All files below a folder, by their path in it; without the records that a restore leaves beside its objects.
pub fn files(folder: &Path) -> Result<BTreeMap<String, Vec<u8>>> {
    let with_content = |path: PathBuf| Ok((path.strip_prefix(folder)?.display().to_string(), std::fs::read(&path)?));
    let is_record = |path: &Path| path.parent().is_some_and(|parent| parent.ends_with("eyrie-restored"));
    paths_below(folder)?.into_iter().filter(|path| !is_record(path)).map(with_content).collect()
}

/// The paths of all files below a folder.
pub fn paths_below(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    let mut open = vec![folder.to_path_buf()];
    while let Some(dir) = open.pop() {
        for entry in std::fs::read_dir(&dir)? {
            let path = entry?.path();
            if path.is_dir() {
                open.push(path);
            } else {
                all.push(path);
            }
        }
    }
    Ok(all)
}

/// Copies a folder with all that is below it.
pub fn copy_folder(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_folder(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Unpacks a `.tar.zst` into a folder, as files of the present user.
pub fn unpack(file: &Path, folder: &Path) -> Result<()> {
    let packed = std::fs::File::open(file).with_context(|| format!("open {}", file.display()))?;
    std::fs::create_dir_all(folder)?;

    tar::Archive::new(zstd::Decoder::new(packed)?).unpack(folder).with_context(|| format!("unpack {}", file.display()))
}

/// Packs parts of a folder as a new `.tar.zst` in the folder that `EYRIE_WRITE` names.
pub fn write_fixture(name: &str, folder: &Path, parts: &[&str]) -> Result<()> {
    let target = PathBuf::from(std::env::var_os("EYRIE_WRITE").context("set EYRIE_WRITE to a folder")?);
    std::fs::create_dir_all(&target)?;
    let file = std::fs::File::create_new(target.join(name)).context("a fixture is never replaced")?;

    let status = Command::new("tar").args(["-c", "--zstd"]).args(parts).current_dir(folder).stdout(file).status()?;
    ensure!(status.success(), "tar cannot pack {}", folder.display());
    Ok(())
}
