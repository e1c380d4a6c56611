//! Tells which Milvus in Kubernetes the commands in a folder are meant for.

use std::fmt;
use std::path::{Path, PathBuf};

use super::{Kubectl, ReleaseName};
use crate::file::write_atomically;
use crate::init::AgentFolder;
use crate::{Error, Result, Tool};

/// A release in a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Installation {
    /// Milvus's release.
    pub release: ReleaseName,
    /// The context of `kubectl`; `None` stands for the current context.
    pub context: Option<String>,
}

impl Installation {
    /// The installation for which `init` ran in this folder, if any.
    ///
    /// # Errors
    /// There are several, or their list cannot be read.
    pub fn of_folder(folder: &Path) -> Result<Option<Self>> {
        let mut all = read_list(folder)?;
        if all.len() <= 1 {
            return Ok(all.pop());
        }

        // a guess could change the wrong Milvus
        let choices: Vec<String> = all.iter().map(|one| format!("`{}`", one.format_flags())).collect();
        let list = locate_list(folder);
        Err(Error::unsupported("this folder belongs to several Milvus installations").advise(format!(
            "add {}. Or delete the other lines from {}",
            choices.join(" or "),
            list.display()
        )))
    }

    /// Adds this installation to the folder's list, with the name of its context: the current context may change.
    ///
    /// # Errors
    /// The list cannot be read or written.
    pub fn remember(mut self, folder: &Path) -> Result<()> {
        self.context = self.context.or_else(read_current_context);
        self.add_to_list(folder)
    }

    /// `kubectl` for the namespace.
    pub fn kubectl(&self) -> Kubectl {
        Kubectl::new(&self.release.namespace, self.context.as_deref())
    }

    /// The flags that name this installation, for a shell.
    pub fn format_flags(&self) -> String {
        let context = self.context.iter().map(|context| format!(" --context {}", eyrie_text::shell_word(context)));
        format!("--kubernetes {}{}", self.release, context.collect::<String>())
    }

    fn add_to_list(self, folder: &Path) -> Result<()> {
        let mut all = read_list(folder)?;
        if all.contains(&self) {
            return Ok(());
        }
        all.push(self);

        let format_line = |one: &Self| format!("{} {}\n", one.release, one.context.as_deref().unwrap_or_default());
        let path = locate_list(folder);
        std::fs::create_dir_all(AgentFolder::inside(folder).0)
            .and_then(|()| write_atomically(&path, all.iter().map(format_line).collect::<String>().as_bytes()))
            .map_err(|error| Error::of_file("write", &path, error))
    }
}

impl fmt::Display for Installation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.release)?;
        self.context.iter().try_for_each(|context| write!(f, " in the context {}", eyrie_text::printable(context)))
    }
}

/// The file has a line `NAMESPACE/RELEASE CONTEXT` for each installation.
fn locate_list(folder: &Path) -> PathBuf {
    AgentFolder::inside(folder).0.join("kubernetes")
}

fn read_list(folder: &Path) -> Result<Vec<Installation>> {
    let path = locate_list(folder);
    if !path.exists() {
        return Ok(Vec::new());
    }
    let content = eyrie_text::read_lossy(&path).map_err(|error| Error::of_file("read", &path, error))?;

    let parse = |line: &str| {
        let (release, context) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        let release = release.parse().map_err(|advice: String| {
            Error::unsupported(format!("{} has a line that names no release", path.display())).advise(advice)
        })?;
        Ok(Installation { release, context: Some(context.trim().to_owned()).filter(|name| !name.is_empty()) })
    };
    content.lines().map(str::trim).filter(|line| !line.is_empty()).map(parse).collect()
}

fn read_current_context() -> Option<String> {
    let printed = Tool::new("kubectl").run(&["config", "current-context"]).ok()?;
    Some(printed.trim().to_owned()).filter(|name| !name.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_context(context: &str) -> Installation {
        Installation { release: "milvus/r".parse().unwrap(), context: Some(context.to_owned()) }
    }

    #[test]
    fn a_folder_names_its_only_installation_and_never_guesses_among_several() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(Installation::of_folder(folder.path()).unwrap(), None);

        for _ in 0..2 {
            in_context("my production").add_to_list(folder.path()).unwrap();
            assert_eq!(Installation::of_folder(folder.path()).unwrap(), Some(in_context("my production")));
        }

        in_context("staging").add_to_list(folder.path()).unwrap();
        let advice = Installation::of_folder(folder.path()).unwrap_err().next_step(eyrie_text::ArchiveFlags::NONE);
        assert!(advice.contains("`--kubernetes milvus/r --context 'my production'`"), "{advice}");
        assert!(advice.contains("--context staging"), "{advice}");
    }

    #[test]
    fn a_list_that_was_edited_on_windows_is_read() {
        let folder = tempfile::tempdir().unwrap();
        in_context("a").add_to_list(folder.path()).unwrap();
        std::fs::write(locate_list(folder.path()), "\u{feff}milvus/r  b \r\n\r\n").unwrap();

        assert_eq!(Installation::of_folder(folder.path()).unwrap(), Some(in_context("b")));
    }
}
