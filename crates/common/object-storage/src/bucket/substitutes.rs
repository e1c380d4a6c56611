//! Reads single objects in another place: an intact copy of a damaged one, or one that is in memory already.

use std::sync::Arc;

use super::Bucket;

impl Bucket {
    /// From now on, this handle and its later clones read `key` as the object `name` of `other`. Nothing else changes.
    pub fn substitute(&mut self, key: &str, other: &Bucket, name: &str) {
        Arc::make_mut(&mut self.substitutes).insert(format!("{}{key}", self.prefix), (other.clone(), name.to_owned()));
    }

    /// The bucket and the name under which an object is read instead.
    pub fn find_substitute(&self, key: &str) -> Option<(&Bucket, &str)> {
        if self.substitutes.is_empty() {
            return None;
        }
        self.substitutes.get(&format!("{}{key}", self.prefix)).map(|(other, name)| (other, name.as_str()))
    }
}
