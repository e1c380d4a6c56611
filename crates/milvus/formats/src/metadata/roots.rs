//! The etcd prefixes of a Milvus deployment, as set in its configuration.

use serde::Serialize;

/// The top-level prefix of Woodpecker's keys in Milvus 2.6. Later releases use it if it has keys, whatever their
/// settings say. It is also the default of `woodpecker.meta.prefix`.
pub(crate) const SHARED_WOODPECKER: &str = "woodpecker";

/// The etcd prefixes of one deployment: `etcd.rootPath`, and below it `metaSubPath`, `kvSubPath` and Woodpecker's
/// folder.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Roots {
    /// `etcd.rootPath` as normalized by [`clean_root`]; may contain slashes, may be empty.
    pub root: String,
    /// `etcd.metaSubPath`, below the root.
    pub meta: String,
    /// `etcd.kvSubPath`, below the root.
    pub kv: String,
    /// The full prefix of Woodpecker's keys, if there are any: below the root, or top-level `woodpecker` in older
    /// releases.
    pub woodpecker: Option<String>,
}

impl Roots {
    /// The default prefixes below `root`.
    pub fn new(root: impl Into<String>) -> Roots {
        Roots { root: root.into(), meta: "meta".into(), kv: "kv".into(), woodpecker: None }
    }

    /// These prefixes below another `etcd.rootPath`. Woodpecker's prefix moves too, unless it is top-level.
    pub fn moved_to(&self, root: impl Into<String>) -> Roots {
        let root = root.into();
        let moved = Roots { root, ..self.clone() };
        match self.woodpecker_setting() {
            Some(setting) => moved.with_woodpecker_setting(setting),
            None => moved,
        }
    }

    /// The value of `woodpecker.meta.prefix` with which Milvus finds Woodpecker's keys. `None` if there are none, or if
    /// they are top-level, where it finds them with any value.
    pub fn woodpecker_setting(&self) -> Option<&str> {
        let prefix = self.woodpecker.as_deref().filter(|prefix| *prefix != SHARED_WOODPECKER)?;
        if prefix == self.root { Some("") } else { below_root(prefix, &self.root) }
    }

    /// These roots, with Woodpecker's keys where Milvus 3.0 puts them for this value of
    /// `woodpecker.meta.prefix`.
    #[must_use]
    pub fn with_woodpecker_setting(self, setting: &str) -> Roots {
        let prefix = clean_root(&join(&self.root, setting.trim_start_matches('/')));
        let woodpecker = if prefix.is_empty() { SHARED_WOODPECKER.to_owned() } else { prefix };
        Roots { woodpecker: Some(woodpecker), ..self }
    }

    /// The ranges of keys below the root that are outside of its two large parts, each from its first key to its end as
    /// etcd takes that. Woodpecker's own prefix is in one of them.
    pub fn list_other_ranges(&self) -> Vec<(String, String)> {
        let mut parts = [self.prefix(Part::Meta), self.prefix(Part::Kv)];
        parts.sort_by_key(|part| format!("{part}/"));

        // `0` follows the slash
        let first = join(&self.root, "");
        let end = first.strip_suffix('/').map_or_else(|| "\0".to_owned(), |root| format!("{root}0"));
        let starts = std::iter::once(first).chain(parts.iter().map(|part| format!("{part}0")));
        starts.zip(parts.iter().map(|part| format!("{part}/")).chain([end])).collect()
    }

    /// Splits a key into its part of the key space and the rest. `None` if the key does not belong to this deployment.
    pub(crate) fn split<'k>(&self, key: &'k str) -> Option<(Part, &'k str)> {
        let is_in_root = self.woodpecker.as_ref() == Some(&self.root);
        if !is_in_root && let Some(rest) = self.woodpecker.as_deref().and_then(|prefix| below(key, prefix)) {
            return Some((Part::Woodpecker, rest));
        }
        let rest = below_root(key, &self.root)?;
        if let Some(rest) = below(rest, &self.meta) {
            return Some((Part::Meta, rest));
        }
        if let Some(rest) = below(rest, &self.kv) {
            return Some((Part::Kv, rest));
        }
        if let Some(rest) = below(rest, "config") {
            return Some((Part::Config, rest));
        }
        (is_in_root && has_woodpecker_form(rest)).then_some((Part::Woodpecker, rest))
    }

    /// Length of the prefix that matches a key, or `None` if the key does not belong to this deployment. If one
    /// deployment's root is below another's, the key belongs to the one with the longer match. With equal matches both
    /// use the key (top-level Woodpecker).
    pub fn claim(&self, key: &[u8]) -> Option<usize> {
        match self.split(std::str::from_utf8(key).ok()?)? {
            (Part::Woodpecker, _) => self.woodpecker.as_ref().map(String::len),
            _ => Some(self.root.len()),
        }
    }

    /// Whether a key is of this deployment, or may be: one in an unknown part counts, too.
    pub fn may_own(&self, key: &[u8]) -> bool {
        std::str::from_utf8(key).is_ok_and(|key| self.split(key).is_some() || self.is_in_unknown_part(key))
    }

    /// Whether a key outside of the known parts is below the root, and not of another deployment below it. A later
    /// release may have added such a part.
    fn is_in_unknown_part(&self, key: &str) -> bool {
        let is_part = |name: &str| ["meta", "kv", "config", "woodpecker", "wp", &self.meta, &self.kv].contains(&name);
        let rest = if !matches!(self.root.as_str(), "" | "/") { below_root(key, &self.root) } else { None };
        // Woodpecker may have begun to write since these roots were found
        rest.is_some_and(|rest| !rest.split('/').any(is_part) && !has_woodpecker_form(rest))
    }

    /// The full prefix of a part, without a trailing slash.
    pub(crate) fn prefix(&self, part: Part) -> String {
        match part {
            Part::Meta => join(&self.root, &self.meta),
            Part::Kv => join(&self.root, &self.kv),
            Part::Config => join(&self.root, "config"),
            Part::Woodpecker => self.woodpecker.clone().unwrap_or_else(|| join(&self.root, "woodpecker")),
        }
    }
}

/// The parts of a deployment's key space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Meta,
    Kv,
    Config,
    Woodpecker,
}

/// Normalizes a configured `etcd.rootPath` as Milvus does: removes empty components and a trailing slash. A leading
/// slash stays, because `/milvus` and `milvus` are different prefixes in etcd.
pub fn clean_root(text: &str) -> String {
    let text = text.trim();
    let parts: Vec<&str> = text.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    format!("{}{}", if text.starts_with('/') { "/" } else { "" }, parts.join("/"))
}

/// Finds the root that matches a configured `etcd.rootPath`: the equal one, else the only one that differs by a leading
/// slash.
pub fn find_root<'r>(roots: impl IntoIterator<Item = &'r str>, configured: &str) -> Option<&'r str> {
    let wanted = clean_root(configured);
    let bare = |root: &str| root.trim_start_matches('/').to_owned();
    let near: Vec<&str> = roots.into_iter().filter(|root| bare(root) == bare(&wanted)).collect();
    near.iter().find(|root| **root == wanted).or(near.first()).copied()
}

pub(crate) fn below<'k>(key: &'k str, prefix: &str) -> Option<&'k str> {
    key.strip_prefix(prefix)?.strip_prefix('/')
}

/// The part of a key after `etcd.rootPath`. For the root `/`, this is the part after the key's leading slash.
pub(crate) fn below_root<'k>(key: &'k str, root: &str) -> Option<&'k str> {
    match root {
        "" => Some(key),
        "/" => key.strip_prefix('/'),
        _ => below(key, root),
    }
}

/// Whether a key ends like one of Woodpecker, below any prefix.
fn has_woodpecker_form(key: &str) -> bool {
    const SINGLE_KEYS: [&str; 5] = ["instance", "version", "logidgen", "quorumidgen", "conditionwrite"];
    let is_number = |text: &str| text.parse::<u64>().is_ok();
    let is_folder = |(folder, name): (&str, &str)| match folder {
        "logs" => name.rsplit_once('_').is_some_and(|(_, number)| is_number(number)),
        "readers" | "cleaning" => is_number(name),
        _ => false,
    };

    key.rsplit('/').next().is_some_and(|last| SINGLE_KEYS.contains(&last))
        || key.split('/').zip(key.split('/').skip(1)).any(is_folder)
}

fn join(root: &str, below: &str) -> String {
    if root.is_empty() || root.ends_with('/') { format!("{root}{below}") } else { format!("{root}/{below}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configured_root_is_read_as_milvus_reads_it() {
        let cases =
            [("by-dev", "by-dev"), ("by-dev/", "by-dev"), ("/a//b/", "/a/b"), ("", ""), ("/", "/"), (" x ", "x")];
        for (text, root) in cases {
            assert_eq!(clean_root(text), root, "{text:?}");
        }
    }

    #[test]
    fn a_root_is_found_also_with_another_slash_at_its_beginning() {
        let roots = ["by-dev", "/milvus", "/by-dev"];
        for (text, root) in
            [("by-dev/", "by-dev"), ("/by-dev", "/by-dev"), ("milvus", "/milvus"), ("/milvus/", "/milvus")]
        {
            assert_eq!(find_root(roots, text), Some(root), "{text}");
        }
        assert_eq!(find_root(roots, "by"), None);
        assert_eq!(find_root(["by-dev"], ""), None);
    }

    #[test]
    fn the_milvus_with_the_longer_root_has_the_larger_claim() {
        let outer = Roots::new("a");
        let inner = Roots::new("a/b");
        assert_eq!((outer.claim(b"a/b/meta/x"), inner.claim(b"a/b/meta/x")), (None, Some(3)));
        assert_eq!((outer.claim(b"a/meta/x"), inner.claim(b"a/meta/x")), (Some(1), None));
        assert_eq!((outer.claim(b"another/meta/x"), outer.claim(b"\xff")), (None, None));
        let both = ["a", "long"].map(|root| Roots { woodpecker: Some("woodpecker".into()), ..Roots::new(root) });
        assert_eq!(both[0].claim(b"woodpecker/instance"), both[1].claim(b"woodpecker/instance"));
    }
}
