//! Compares the volumes that the files of a project name with those of its existing containers.
//!
//! They differ if the project was started with another file or other variables. A recovery would then find empty
//! folders, and take them for lost data.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::Service;
use crate::json::{items, text};
use crate::{Error, Result};

/// Refuses a service whose container has other volumes.
pub(super) fn check(service: &Service) -> Result<()> {
    let Some(container) = &service.container else { return Ok(()) };
    let Some(difference) = find_difference(&service.definition["volumes"], &container.0["Mounts"]) else {
        return Ok(());
    };

    let cause = format!("the container of the service {} has {difference}", eyrie_text::printable(&service.name));
    Err(Error::unsupported(cause).safe("Nothing was changed").advise(
        "set the environment variables that the project was started with. If the Compose files are correct, remove \
         that container",
    ))
}

fn find_difference(configured: &Value, actual: &Value) -> Option<String> {
    items(configured).iter().find_map(|volume| {
        let target = volume["target"].as_str()?;
        let source = volume["source"].as_str()?;
        let mount = items(actual).iter().find(|mount| mount["Destination"] == target)?;
        let is_same = match (text(&volume["type"]), text(&mount["Type"])) {
            ("bind", "bind") => is_same_folder(source, text(&mount["Source"])),
            ("bind", "volume") | ("volume", "bind") => false,
            _ => true,
        };
        let difference = format!("{} at {target}, but the Compose files specify {source}", text(&mount["Source"]));
        (!is_same).then(|| eyrie_text::printable(&difference).to_string())
    })
}

/// An engine in a virtual machine shows the host's folders below a prefix.
fn is_same_folder(configured: &str, actual: &str) -> bool {
    let resolve = |path: &str| std::fs::canonicalize(path).unwrap_or_else(|_| PathBuf::from(path));
    resolve(configured) == resolve(actual) || Path::new(actual).ends_with(configured.trim_start_matches('/'))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::find_difference;

    #[test]
    fn a_container_with_other_folders_is_noticed() {
        let configured = json!([{"type": "bind", "source": "/srv/volumes/etcd", "target": "/etcd"}]);
        let cases = [
            ("bind", "/srv/volumes/etcd", false),
            ("bind", "/host_mnt/srv/volumes/etcd", false),
            ("bind", "/data/volumes/etcd", true),
            ("volume", "/var/lib/docker/volumes/etcd/_data", true),
        ];
        for (kind, source, differs) in cases {
            let actual = json!([{"Type": kind, "Source": source, "Destination": "/etcd"}]);
            assert_eq!(find_difference(&configured, &actual).is_some(), differs, "{source}");
        }
    }
}
