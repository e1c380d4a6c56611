//! The etcd prefixes of a Milvus deployment, as set in its configuration.

use serde::Serialize;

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

    /// The same prefixes below another `etcd.rootPath`. Woodpecker's prefix moves too, unless it is top-level.
    pub fn moved_to(&self, root: impl Into<String>) -> Roots {
        let root = root.into();
        let below = |w: &String| below_root(w, &self.root).filter(|_| !self.root.is_empty()).map(|w| join(&root, w));
        let woodpecker = self.woodpecker.as_ref().map(|w| below(w).unwrap_or_else(|| w.clone()));
        Roots { root, meta: self.meta.clone(), kv: self.kv.clone(), woodpecker }
    }

    /// Splits a key into its part of the key space and the rest. `None` if the key does not belong to this deployment.
    pub(crate) fn split<'k>(&self, key: &'k str) -> Option<(Part, &'k str)> {
        if let Some(rest) = self.woodpecker.as_deref().and_then(|prefix| below(key, prefix)) {
            return Some((Part::Woodpecker, rest));
        }
        let rest = below_root(key, &self.root)?;
        if let Some(rest) = below(rest, &self.meta) {
            return Some((Part::Meta, rest));
        }
        if let Some(rest) = below(rest, &self.kv) {
            return Some((Part::Kv, rest));
        }
        below(rest, "config").map(|rest| (Part::Config, rest))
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

    /// Whether a key is below the root, but neither in a known part nor of another deployment below it. A later
    /// release may have added such a part.
    fn is_in_unknown_part(&self, key: &str) -> bool {
        let is_part = |name: &str| ["meta", "kv", "config", "woodpecker", "wp", &self.meta, &self.kv].contains(&name);
        let rest = below_root(key, &self.root).filter(|_| !matches!(self.root.as_str(), "" | "/"));
        rest.is_some_and(|rest| !rest.split('/').any(is_part)) && self.split(key).is_none()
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
        let (outer, inner) = (Roots::new("a"), Roots::new("a/b"));
        assert_eq!((outer.claim(b"a/b/meta/x"), inner.claim(b"a/b/meta/x")), (None, Some(3)));
        assert_eq!((outer.claim(b"a/meta/x"), inner.claim(b"a/meta/x")), (Some(1), None));
        assert_eq!((outer.claim(b"another/meta/x"), outer.claim(b"\xff")), (None, None));
        let both = ["a", "long"].map(|root| Roots { woodpecker: Some("woodpecker".into()), ..Roots::new(root) });
        assert_eq!(both[0].claim(b"woodpecker/instance"), both[1].claim(b"woodpecker/instance"));
    }
}
