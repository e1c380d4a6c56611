//! Selection and renaming of collections.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::{Error, ErrorKind};

/// The database used if none is given.
pub const DEFAULT_DATABASE: &str = "default";

/// A collection name with its database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CollectionName {
    pub database: String,
    pub name: String,
}

impl CollectionName {
    /// Creates a name; an empty database means the default one.
    pub fn new(database: &str, name: &str) -> CollectionName {
        let database = if database.is_empty() { DEFAULT_DATABASE } else { database };
        CollectionName { database: database.into(), name: name.into() }
    }

    /// Parses `name` or `database.name`.
    fn parse(text: &str) -> CollectionName {
        match text.split_once('.') {
            Some((database, name)) => CollectionName::new(database, name),
            None => CollectionName::new("", text),
        }
    }
}

impl fmt::Display for CollectionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.database, self.name)
    }
}

/// A selection of collections. An empty filter selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// The selected collections of each database; `None` for all of them.
    databases: BTreeMap<String, Option<BTreeSet<String>>>,
}

impl Filter {
    /// Parses a comma-separated list of `name`, `database.name`, `database.*` and `database.` (the database without
    /// collections).
    ///
    /// # Errors
    /// Names the invalid item.
    pub fn parse(text: &str) -> Result<Filter, Error> {
        let mut filter = Filter::default();
        for piece in text.split(',').map(str::trim).filter(|piece| !piece.is_empty()) {
            let name = CollectionName::parse(piece);
            if name.name.contains('.') || (name.name.is_empty() && !piece.ends_with('.')) {
                return Err(Error::new(
                    ErrorKind::Name,
                    format!("`{piece}` is not a valid filter: use collection, database.collection or database.*"),
                ));
            }
            match name.name.as_str() {
                "*" => filter.add_database(&name.database),
                "" => filter.add_empty(&name.database),
                _ => filter.add(&name),
            }
        }
        Ok(filter)
    }

    /// Parses milvus-backup's `--database_collections`: `{"database": ["collection", …]}`. An empty list selects all
    /// collections of the database.
    ///
    /// # Errors
    /// Describes the expected format.
    pub fn parse_json(text: &str) -> Result<Filter, Error> {
        let wanted: BTreeMap<String, Vec<String>> = serde_json::from_str(text).map_err(|error| {
            Error::new(ErrorKind::Name, format!("`{text}`: {error}; use the form {{\"database\": [\"collection\"]}}"))
                .caused_by(error)
        })?;
        let mut filter = Filter::default();
        for (database, names) in wanted {
            let database = CollectionName::new(&database, "").database;
            if names.is_empty() {
                filter.add_database(&database);
            }
            names.iter().for_each(|name| filter.add(&CollectionName::new(&database, name)));
        }
        Ok(filter)
    }

    /// Adds a collection.
    pub fn add(&mut self, name: &CollectionName) {
        if let Some(names) = self.databases.entry(name.database.clone()).or_insert(Some(BTreeSet::new())) {
            names.insert(name.name.clone());
        }
    }

    /// Adds all collections of a database.
    pub fn add_database(&mut self, database: &str) {
        self.databases.insert(database.to_owned(), None);
    }

    fn add_empty(&mut self, database: &str) {
        self.databases.entry(database.to_owned()).or_insert(Some(BTreeSet::new()));
    }

    /// Whether the filter is empty and selects everything.
    pub fn is_empty(&self) -> bool {
        self.databases.is_empty()
    }

    /// Whether the filter selects collections that it does not name.
    pub fn has_wildcard(&self) -> bool {
        self.is_empty() || self.databases.values().any(Option::is_none)
    }

    /// Whether the collection is selected.
    pub fn has(&self, name: &CollectionName) -> bool {
        match self.databases.get(&name.database) {
            None => self.is_empty(),
            Some(names) => names.as_ref().is_none_or(|names| names.contains(&name.name)),
        }
    }

    /// Whether the database or any of its collections is selected.
    pub fn has_database(&self, database: &str) -> bool {
        self.is_empty() || self.databases.contains_key(database)
    }

    /// The databases given explicitly or with collections. Callers should report an error if one does not exist.
    pub fn databases(&self) -> impl Iterator<Item = &str> {
        self.databases.keys().map(String::as_str)
    }

    /// The collections given explicitly. Callers should report an error if one does not exist.
    pub fn named(&self) -> impl Iterator<Item = CollectionName> + '_ {
        self.databases
            .iter()
            .flat_map(|(database, names)| names.iter().flatten().map(move |name| CollectionName::new(database, name)))
    }
}

/// A renaming rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rename {
    /// Renames one collection, moves it to another database, or both.
    Collection(CollectionName, CollectionName),
    /// Moves all collections of a database to another one.
    Database(String, String),
}

/// Renaming of restored collections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Renames {
    /// The rules. A rule for a collection takes precedence over one for its database.
    pub rules: Vec<Rename>,
    /// A suffix for the names of collections without a rule of their own.
    pub suffix: String,
}

impl Renames {
    /// Parses comma-separated `old:new` pairs. Both sides are `collection` or `database.collection`, or both are
    /// `database.*`.
    ///
    /// # Errors
    /// Names the invalid pair.
    pub fn parse(rules: &str, suffix: &str) -> Result<Renames, Error> {
        let pieces = rules.split(',').map(str::trim).filter(|piece| !piece.is_empty());
        let rules: Result<Vec<Rename>, Error> = pieces.map(rule).collect();
        let bad = suffix.bytes().any(|c| !c.is_ascii_alphanumeric() && c != b'_');
        if bad {
            return Err(Error::new(
                ErrorKind::Name,
                format!("`{suffix}` is not a valid suffix: collection names contain only letters, digits and `_`"),
            ));
        }
        Ok(Renames { rules: rules?, suffix: suffix.to_owned() })
    }

    /// All new names of a collection; several rules may apply to it.
    pub fn all(&self, from: &CollectionName) -> Vec<CollectionName> {
        let named: Vec<CollectionName> = self.list_named(from).collect();
        if named.is_empty() { vec![self.apply(from)] } else { named }
    }

    /// The new name of a collection.
    pub fn apply(&self, from: &CollectionName) -> CollectionName {
        if let Some(new) = self.list_named(from).next() {
            return new;
        }
        let database = self.rules.iter().find_map(|rule| match rule {
            Rename::Database(old, new) if *old == from.database => Some(new.clone()),
            _ => None,
        });
        let database = database.unwrap_or_else(|| from.database.clone());
        CollectionName { database, name: format!("{}{}", from.name, self.suffix) }
    }

    /// The names that the rules for this very collection give it.
    fn list_named(&self, from: &CollectionName) -> impl Iterator<Item = CollectionName> {
        self.rules.iter().filter_map(move |rule| match rule {
            Rename::Collection(old, new) if old == from => Some(new.clone()),
            _ => None,
        })
    }
}

fn rule(piece: &str) -> Result<Rename, Error> {
    let wrong = || {
        let forms = "old:new, database.old:database.new or database.*:database.*";
        Error::new(ErrorKind::Name, format!("`{piece}` is not valid in --rename: use {forms}"))
    };
    let (old, new) = piece.split_once(':').ok_or_else(wrong)?;
    let old = CollectionName::parse(old.trim());
    let new = CollectionName::parse(new.trim());
    match (old.name.as_str(), new.name.as_str()) {
        ("*", "*") => Ok(Rename::Database(old.database, new.database)),
        ("*" | "", _) | (_, "*" | "") => Err(wrong()),
        (old_name, new_name) if old_name.contains([':', '.']) || new_name.contains([':', '.']) => Err(wrong()),
        _ => Ok(Rename::Collection(old, new)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> CollectionName {
        CollectionName::parse(text)
    }

    #[test]
    fn filters_mean_what_is_typed() {
        let filter = Filter::parse("a, x.b,y.*,z.").unwrap();
        for (text, meant) in [("a", true), ("b", false), ("x.b", true), ("x.a", false), ("y.q", true), ("z.q", false)] {
            assert_eq!(filter.has(&name(text)), meant, "{text}");
        }
        assert!(filter.has_database("z") && !filter.has_database("w"));
        assert_eq!(filter.databases().collect::<Vec<_>>(), ["default", "x", "y", "z"]);
        assert_eq!(filter.named().map(|n| n.to_string()).collect::<Vec<_>>(), ["default.a", "x.b"]);
        assert!(Filter::parse("").unwrap().has(&name("any.thing")));
        assert!(Filter::parse("a.b.c").unwrap_err().cause.contains("a.b.c"));
        let json = Filter::parse_json(r#"{"":["a"],"db":[]}"#).unwrap();
        assert!(json.has(&name("a")) && !json.has(&name("b")) && json.has(&name("db.any")));
        assert!(Filter::parse_json("a").unwrap_err().cause.contains("use the form"));
    }

    #[test]
    fn a_rule_for_one_collection_goes_before_its_database_and_the_suffix() {
        let renames = Renames::parse("old.*:new.*, old.b:z.c,d:e", "_r").unwrap();
        let apply = |text: &str| renames.apply(&name(text)).to_string();
        assert_eq!(apply("old.a"), "new.a_r");
        assert_eq!(apply("old.b"), "z.c");
        assert_eq!(apply("d"), "default.e");
        assert_eq!(apply("f"), "default.f_r");
        for wrong in ["a", "a:", ":b", "x.*:b", "a:b:c", "a.b.c:d"] {
            assert!(Renames::parse(wrong, "").is_err(), "{wrong}");
        }
        assert!(Renames::parse("", "-bad").is_err());
    }
}
