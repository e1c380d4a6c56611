//! Chooses the archive's keys. `init` never changes the recipients of an archive, and never drops a private key.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use eyrie_basics::UnixMillis;
use eyrie_deployment::Result;
use eyrie_deployment::init::config::{IDENTITY, Keys};
use eyrie_deployment::init::{AgentFiles, parse_config};
use eyrie_object_storage::crypto::{Identities, Recipients, keygen};
use eyrie_text::command_name;

use super::invalid;

/// The key file, in the working directory.
pub const KEY_FILE: &str = "eyrie-backup.key";

/// The keys that the user has named.
#[derive(Debug)]
pub struct KeyChoice {
    /// The file with the private key; [`KEY_FILE`] if `None`.
    pub identity: Option<PathBuf>,
    /// Public keys. With any, the agent gets no private key.
    pub recipients: Vec<String>,
}

impl KeyChoice {
    /// The keys of `--recipient`, or those in the key file if that exists.
    ///
    /// # Errors
    /// A key is not valid.
    pub fn read(&self) -> Result<Option<Keys>> {
        if !self.recipients.is_empty() {
            let recipients = Recipients::parse(self.recipients.iter().map(String::as_str))
                .map_err(|error| invalid(error.cause, "correct --recipient"))?;
            return Ok(Some(Keys { recipients: recipients.texts(), identity: None }));
        }
        self.file().exists().then(|| read_file(self.file())).transpose()
    }

    /// Returns the keys, and what the user must know about them. `of_archive` are the recipients of its newest files.
    ///
    /// # Errors
    /// The keys are not those of the archive or of the installed agent.
    pub fn choose(&self, given: Option<Keys>, installed: &AgentFiles, of_archive: &[String]) -> Result<(Keys, String)> {
        let fixed = if of_archive.is_empty() { configured(&installed.config) } else { of_archive.to_vec() };
        let of_agent = installed.secrets.get(IDENTITY).map(|text| parse(text)).transpose()?;

        let given = match given {
            None if fixed.is_empty() && of_agent.is_none() => Some(self.generate()?),
            given => given,
        };
        let has_file = given.as_ref().is_some_and(|keys| keys.identity.is_some());
        let mut known = configured(&installed.config);
        known.extend(given.iter().chain(&of_agent).flat_map(|keys| keys.recipients.clone()));
        let keys = combine(given, of_agent, fixed)?;

        // whoever can write to the archive can change the recipients in its catalog
        if let Some(unknown) = keys.recipients.iter().find(|key| !known.contains(key)) {
            return Err(invalid(
                format!("this archive is encrypted for {unknown}, but you have not passed that key"),
                "pass the file with the matching private key in --identity. Or, if all public keys of the archive are \
                 yours, pass each in --recipient",
            ));
        }
        let advice = self.advise(&keys, has_file);
        Ok((keys, advice))
    }

    fn file(&self) -> &Path {
        self.identity.as_deref().unwrap_or(Path::new(KEY_FILE))
    }

    fn generate(&self) -> Result<Keys> {
        hide_from_git(self.file()).map_err(|cause| {
            invalid(
                format!("cannot write beside {}: {cause}", self.file().display()),
                "pass another file in --identity",
            )
        })?;
        keygen(self.file(), &UnixMillis::now().to_readable())
            .map_err(|error| invalid(error.cause, "pass another file in --identity"))?;
        read_file(self.file())
    }

    fn advise(&self, keys: &Keys, has_file: bool) -> String {
        let file = std::path::absolute(self.file()).unwrap_or_else(|_| self.file().to_owned());
        let keep = "Keep a copy away from Milvus and the archive, with the archive's address and all credentials.";
        match (has_file, keys.identity.is_some()) {
            (true, _) => {
                let file = file.display();
                format!(
                    "KEEP THE PRIVATE KEY, {file}. Without it, no backup can be read. The agent has a copy.\n{keep}"
                )
            }
            (false, true) => format!(
                "KEEP THE PRIVATE KEY. The key is not in {}. The agent stores the key as its secret \
                 `{IDENTITY}`.\n{keep}",
                file.display()
            ),
            (false, false) => format!(
                "No backup can be read without the private key of {}. Make sure that you have that private key.",
                keys.recipients.join(" or ")
            ),
        }
    }
}

/// The folder of a Compose file is often in a repository, or will be.
fn hide_from_git(key: &Path) -> std::io::Result<()> {
    let name = key.file_name().unwrap_or_default().to_string_lossy();
    let pattern: String = name.chars().map(|letter| if "\\*[ \n".contains(letter) { '?' } else { letter }).collect();
    let mut file = File::options().append(true).create(true).open(key.with_file_name(".gitignore"))?;
    writeln!(file, "\n# The private key of the backup.\n/{pattern}")
}

/// The recipients in the text of an `eyrie.yaml`.
pub fn configured(config: &str) -> Vec<String> {
    yaml_serde::from_value(parse_config(config)["recipients"].clone()).unwrap_or_default()
}

/// `fixed` are the recipients that are already in use, if any.
fn combine(given: Option<Keys>, of_agent: Option<Keys>, fixed: Vec<String>) -> Result<Keys> {
    let is_among = |keys: &Keys, others: &[String]| keys.recipients.iter().any(|key| others.contains(key));
    let first = given.as_ref().or(of_agent.as_ref()).map(|keys| keys.recipients.clone());
    let recipients = if fixed.is_empty() { first.unwrap_or_default() } else { fixed };

    if let Some(given) = given.as_ref().filter(|given| !is_among(given, &recipients)) {
        return Err(invalid(
            format!("this backup is encrypted for {}, not for {}", recipients.join(", "), given.recipients.join(", ")),
            "pass the file with the backup's private key in --identity, or the backup's public key in --recipient",
        ));
    }
    if of_agent.as_ref().is_some_and(|own| !is_among(own, &recipients)) {
        return Err(invalid(
            "the installed agent has a private key for other backups, and that key would be lost",
            format!(
                "save a copy of the agent's secret `{IDENTITY}`, delete that secret from the agent, then run the same \
                 command again"
            ),
        ));
    }
    let identity = of_agent.and_then(|own| own.identity).or(given.and_then(|given| given.identity));
    Ok(Keys { recipients, identity })
}

fn read_file(path: &Path) -> Result<Keys> {
    let text = eyrie_text::read_lossy(path).map_err(|error| {
        invalid(format!("cannot read the key file {}: {error}", path.display()), "correct --identity")
    })?;
    parse(&text)
}

fn parse(text: &str) -> Result<Keys> {
    let identities = Identities::parse(text).map_err(|error| {
        invalid(error.cause, concat!("pass a key file created by `", command_name!("keygen"), "` in --identity"))
    })?;
    let recipients = identities.recipients().iter().map(ToString::to_string).collect();
    Ok(Keys { recipients, identity: Some(text.to_owned()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name_file(folder: &Path, name: &str) -> KeyChoice {
        KeyChoice { identity: Some(folder.join(name)), recipients: Vec::new() }
    }

    fn choose(choice: &KeyChoice, installed: &AgentFiles, of_archive: &[String]) -> Result<Keys> {
        choice.choose(choice.read()?, installed, of_archive).map(|(keys, _)| keys)
    }

    #[test]
    fn a_new_key_is_added_to_what_git_ignores() {
        let folder = tempfile::tempdir().unwrap();
        let ignored = folder.path().join(".gitignore");
        std::fs::write(&ignored, "volumes/").unwrap();
        choose(&name_file(folder.path(), "my [1].key"), &AgentFiles::default(), &[]).unwrap();

        let text = std::fs::read_to_string(ignored).unwrap();
        assert!(text.starts_with("volumes/\n") && text.ends_with("\n/my??1].key\n"), "{text}");
    }

    #[test]
    fn a_key_is_made_only_for_a_new_archive() {
        let folder = tempfile::tempdir().unwrap();
        let first = name_file(folder.path(), "a");
        let second = name_file(folder.path(), "b");
        let nothing = AgentFiles::default();
        let made = choose(&first, &nothing, &[]).unwrap();
        assert!(made.identity.is_some() && choose(&first, &nothing, &[]).unwrap().identity == made.identity);

        assert!(choose(&second, &nothing, &made.recipients).is_err(), "only the catalog names this key");
        let with_another = [made.recipients.clone(), vec!["age1other".to_owned()]].concat();
        assert!(choose(&first, &nothing, &with_another).is_err());
        assert!(choose(&first, &nothing, &made.recipients).unwrap().identity == made.identity);
        assert!(!second.file().exists());

        choose(&second, &nothing, &[]).unwrap();
        assert!(choose(&second, &nothing, &made.recipients).is_err());
    }

    #[test]
    fn the_agents_private_key_is_never_dropped() {
        let folder = tempfile::tempdir().unwrap();
        let made = choose(&name_file(folder.path(), "a"), &AgentFiles::default(), &[]).unwrap();
        let secrets = [(IDENTITY.to_owned(), made.identity.clone().unwrap())].into();
        let installed = AgentFiles { config: String::new(), secrets };

        let other = name_file(folder.path(), "b");
        assert!(choose(&other, &installed, &[]).unwrap().identity == made.identity);
        choose(&other, &AgentFiles::default(), &[]).unwrap();
        assert!(choose(&other, &installed, &[]).is_err());
    }
}
