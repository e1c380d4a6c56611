//! Adapts resource groups and replicas to a Milvus with a single query node.

use crate::Error;
use crate::metadata::key::Key;
use crate::metadata::wire::{read_bytes, read_number, remove_fields, retain_bytes, set_number};

/// Field numbers of a replica's nodes and of its resource group. Without one, it is in the default group.
const PLACEMENT_OF_REPLICA: [u32; 6] = [3, 4, 5, 6, 7, 8];
/// Field number of the replicas of a loaded collection or partition.
const REPLICAS_OF_LOAD: u32 = 3;
/// Field numbers of properties, and of the name in each.
const PROPERTIES_OF_DATABASE: u32 = 6;
const PROPERTIES_OF_COLLECTION: u32 = 14;
const NAME_OF_PROPERTY: u32 = 1;

/// Whether a key would keep the node from the default group, or ask for further nodes.
pub(super) fn is_dropped(key: &Key) -> bool {
    match key {
        Key::ResourceGroup(_) => true,
        Key::Config(name) => name.to_ascii_lowercase().contains("clusterlevelload"),
        _ => false,
    }
}

/// The value for one replica in the default group; `None` if it stays.
pub(super) fn adapt(key: &Key, value: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    let without_placement = |properties| {
        let new =
            retain_bytes(value, properties, &|property| !read_bytes(property, NAME_OF_PROPERTY).any(is_placement))?;
        Ok((new != value).then_some(new))
    };
    match key {
        Key::Replica(..) => remove_fields(value, &PLACEMENT_OF_REPLICA),
        Key::CollectionLoad(_) | Key::PartitionLoad(..) if read_number(value, REPLICAS_OF_LOAD) > 1 => {
            set_number(value, REPLICAS_OF_LOAD, 1).map(Some)
        }
        Key::Database(_) => without_placement(PROPERTIES_OF_DATABASE),
        Key::Collection(..) => without_placement(PROPERTIES_OF_COLLECTION),
        _ => Ok(None),
    }
}

fn is_placement(name: &[u8]) -> bool {
    name.ends_with(b".replica.number") || name.ends_with(b".resource_groups")
}
