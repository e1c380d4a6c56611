//! Keeps the addresses and paths of the original out of the settings of a copy.

use std::path::Path;

use eyrie_milvus_settings::EffectiveSettings;

use super::targets::MetadataTarget;

/// Where the store of a copy may listen. The second address is for the copy of a copy.
const STORE_ADDRESSES: [&str; 2] = ["127.0.0.1:22379", "127.0.0.1:32379"];
/// A host that never exists, so that Milvus does not start until the user has named one.
const NO_HOST: &str = "set-the-address-for-the-copy.invalid";
pub(super) const ENDPOINTS: &str = "etcd.endpoints";
/// The settings that name a folder, each with the name of the copy's folder.
const FOLDERS: [(&str, &str); 4] = [
    ("localStorage.path", "data"),
    ("rocksmq.path", "rdb_data"),
    ("woodpecker.storage.rootPath", "woodpecker"),
    ("log.file.rootPath", "logs"),
];
/// The settings that name a broker, each with its `mq.type`.
const BROKERS: [(&str, &str); 2] = [("kafka.brokerList", "kafka"), ("pulsar.address", "pulsar")];

/// Replaces each place that is still that of the `original`. New folders are in `home`. `has_queue`: the user has named
/// the copy's queue.
pub(super) fn separate(
    settings: &mut EffectiveSettings,
    original: &EffectiveSettings,
    (target, home): (&MetadataTarget, &Path),
    has_queue: bool,
) {
    let is_single = matches!(target, MetadataTarget::Members(to) if to.initial_members.len() == 1);
    let is_free = |address: &&str| !original.get(ENDPOINTS).is_some_and(|used| used.contains(address));
    let address = STORE_ADDRESSES.into_iter().find(is_free).filter(|_| is_single);
    settings.set(ENDPOINTS, &address.map_or_else(|| format!("{NO_HOST}:2379"), str::to_owned));

    for (name, folder) in FOLDERS {
        // without a value, Milvus has the same default as the original, but writes no log files
        let is_used = original.get(name).is_some() || name == "localStorage.path" || name == "rocksmq.path";
        let follows_local_storage = settings.get(name) == Some("default");
        let has_restored_data = match name {
            "localStorage.path" => settings.get("common.storageType") == Some("local"),
            _ => has_queue && settings.get("mq.type").is_some_and(|queue| name.starts_with(queue)),
        };
        if is_used && !follows_local_storage && !has_restored_data && settings.get(name) == original.get(name) {
            settings.set(name, &home.join(folder).display().to_string());
        }
    }
    for (name, queue) in BROKERS {
        let is_used = settings.get("mq.type") == Some(queue);
        let is_named = is_used && has_queue;
        if !is_named && (is_used || original.get(name).is_some()) {
            settings.set(name, NO_HOST);
        }
    }
}

/// The address in the settings of a copy, unless the user must set one.
pub(super) fn find_store_address(settings: &EffectiveSettings) -> Option<String> {
    settings.get(ENDPOINTS).filter(|address| STORE_ADDRESSES.contains(address)).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_keeps_only_the_places_to_which_it_was_restored() {
        for (storage, queue, has_queue, kept) in [
            ("remote", "kafka", false, ""),
            ("local", "kafka", true, "kafka.brokerList localStorage.path"),
            ("remote", "rocksmq", true, "rocksmq.path"),
        ] {
            let mut original = EffectiveSettings::default();
            for name in [ENDPOINTS, "localStorage.path", "rocksmq.path", "kafka.brokerList", "pulsar.address"] {
                original.set(name, "of-production");
            }
            original.set("common.storageType", storage);
            original.set("mq.type", queue);

            let mut copy = original.clone();
            separate(&mut copy, &original, (&MetadataTarget::Snapshot("db".into()), Path::new("/copy")), has_queue);
            copy.values.retain(|_, value| value == "of-production");
            assert_eq!(Vec::from_iter(copy.values.into_keys()).join(" "), kept);
        }
    }
}
