//! What a member does differently in the container image, which takes the place of etcd's and of Bitnami's. In neither
//! place may it begin an empty store where that image would have had data.

use std::path::Path;

use eyrie_disk::datadir::{DataDir, Kind};

use super::flag_values::{FlagValues, Stop};
use super::values;

/// Set by the image. Unlike `ETCD_DATA_DIR`, it does not conflict with `--data-dir`.
const DEFAULT_DIR_VARIABLE: &str = "EYRIE_DEFAULT_DATA_DIR";

/// Set by the value `disasterRecovery` of Bitnami's chart.
const DISASTER_RECOVERY: &str = "ETCD_DISASTER_RECOVERY";

/// The volume of Bitnami's image, and its default data directory. Eyrie's image has neither, unless they are mounted.
const BITNAMI_VOLUME: &str = "/bitnami/etcd";
const BITNAMI_DATA_DIR: &str = "/bitnami/etcd/data";
/// Where Bitnami's chart mounts its value `configuration`.
const BITNAMI_CONFIG_FILE: &str = "/opt/bitnami/etcd/conf/etcd.conf.yml";

/// Chooses the data directory if none is given. Does nothing outside the image, or with a configuration file.
///
/// # Errors
/// The member has no data, and a setting asks for something that only Bitnami's start script does.
pub(super) fn apply(given: &mut FlagValues, variables: &[(String, String)]) -> Result<(), Stop> {
    let variable = |wanted: &str| {
        variables.iter().find(|(name, value)| name == wanted && !value.is_empty()).map(|(_, value)| value.as_str())
    };
    let Some(default_dir) = variable(DEFAULT_DIR_VARIABLE) else { return Ok(()) };
    if given.is_from_file {
        return Ok(());
    }

    let wal_dir = given.get("wal-dir").filter(|dir| !dir.is_empty()).map(Path::new);
    let dir = match given.get("data-dir").filter(|dir| !dir.is_empty()) {
        Some(dir) => dir.to_owned(),
        None => choose_data_dir(default_dir, given.get("name").unwrap_or("default"), wal_dir),
    };
    if !has_data(&dir, wal_dir) {
        refuse_start_script(&dir, variable)?;
    }
    given.set_data_dir(dir);
    Ok(())
}

/// Whether the user expects the snapshots that a script of Bitnami's image takes.
pub(super) fn asks_for_snapshots(variables: &[(String, String)]) -> bool {
    variables.iter().any(|(name, value)| name == DISASTER_RECOVERY && is_yes(value))
}

fn is_yes(value: &str) -> bool {
    value.eq_ignore_ascii_case("yes") || values::boolean(value) == Some(true)
}

/// Of the defaults of the three images: the first with data, else one that is mounted, else this image's.
fn choose_data_dir(default_dir: &str, name: &str, wal_dir: Option<&Path>) -> String {
    let etcds = format!("{name}.etcd");
    let with_data = [default_dir, &etcds, BITNAMI_DATA_DIR].into_iter().find(|dir| has_data(dir, wal_dir));
    let mounted = [(etcds.as_str(), etcds.as_str()), (BITNAMI_VOLUME, BITNAMI_DATA_DIR)]
        .into_iter()
        .find_map(|(volume, dir)| Path::new(volume).is_dir().then_some(dir));
    with_data.or(mounted).unwrap_or(default_dir).to_owned()
}

/// A directory that cannot be read may have data: the start then fails with that error.
fn has_data(dir: &str, wal_dir: Option<&Path>) -> bool {
    !matches!(DataDir::inspect_with_log(Path::new(dir), wal_dir), Ok(Kind::Absent | Kind::Empty | Kind::Unfinished))
}

fn refuse_start_script<'a>(dir: &str, variable: impl Fn(&str) -> Option<&'a str>) -> Result<(), Stop> {
    let refuse = |what: &str, next: &str| Err(Stop::verify(format!("{what}. No store was created in {dir}. {next}")));
    let is_on = |name: &&str| variable(name).is_some_and(is_yes);

    if let Some(name) = ["ETCD_START_FROM_SNAPSHOT", DISASTER_RECOVERY].into_iter().find(is_on) {
        return refuse(
            &format!("{name} requests the restore of a snapshot at startup, which this image does not support"),
            "Restore the snapshot with `eyrie utl snapshot restore`, or turn that setting off to begin without data",
        );
    }
    if variable("ETCD_ROOT_PASSWORD").is_some() {
        return refuse(
            "ETCD_ROOT_PASSWORD requests that authentication is enabled at startup, which this image does not support",
            "Unset ETCD_ROOT_PASSWORD (in the chart: auth.rbac). For a new cluster, then run `etcdctl user add root` \
             and `etcdctl auth enable`",
        );
    }
    if Path::new(BITNAMI_CONFIG_FILE).exists() {
        return refuse(
            &format!("{BITNAMI_CONFIG_FILE} exists, but this image does not read it by default"),
            &format!("Set ETCD_CONFIG_FILE={BITNAMI_CONFIG_FILE}, or remove the file"),
        );
    }
    Ok(())
}
