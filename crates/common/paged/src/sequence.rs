//! What the list and the set have in common.

/// Implements it for a table that wraps a map, has `iter`, and adds an item with `$add`. Its items may need a `$bound`.
macro_rules! impl_sequence {
    ($table:ident, $add:ident $(, $bound:ident)?) => {
        impl<T> $table<T> {
            /// Creates an empty table.
            pub fn new() -> Self {
                Self($crate::PagedMap::new())
            }

            /// Number of items.
            pub fn len(&self) -> usize {
                self.0.len()
            }

            /// Whether there are no items.
            pub fn is_empty(&self) -> bool {
                self.0.is_empty()
            }

            /// Removes all items.
            pub fn clear(&mut self) {
                self.0.clear();
            }
        }

        impl<T> Default for $table<T> {
            fn default() -> Self {
                Self::new()
            }
        }

        impl<T: $crate::Item $(+ $bound)? + PartialEq> PartialEq for $table<T> {
            fn eq(&self, other: &Self) -> bool {
                self.0 == other.0
            }
        }

        impl<T: $crate::Item $(+ $bound)? + Eq> Eq for $table<T> {}

        impl<T: $crate::Item $(+ $bound)? + std::fmt::Debug> std::fmt::Debug for $table<T> {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_list().entries(self.iter()).finish()
            }
        }

        impl<T: $crate::Item $(+ $bound)?> serde::Serialize for $table<T> {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_seq(self.iter())
            }
        }

        impl<T: $crate::Item $(+ $bound)?> Extend<T> for $table<T> {
            fn extend<I: IntoIterator<Item = T>>(&mut self, items: I) {
                for item in items {
                    self.$add(item);
                }
            }
        }

        impl<T: $crate::Item $(+ $bound)?> FromIterator<T> for $table<T> {
            fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
                let mut table = Self::new();
                table.extend(items);
                table
            }
        }
    };
}

pub(crate) use impl_sequence;
