//! Cluster membership: members, ids of removed members, and the cluster version.
//!
//! Rows use etcd's JSON, because snapshots are exchanged with etcd. Only the validity of a change is checked here, not
//! its safety (quorum, health).

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::command::Member;
use crate::ids::MemberId;
use crate::limits::LEARNERS_MAX;
use crate::response::RequestError;

/// The end of a cluster version that a downgrade has set, until another one is set. It is build metadata of a semantic
/// version, so that members that do not know it ignore it.
pub(crate) const DOWNGRADE_MARK: &str = "+downgrade";

/// The applied membership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Cluster {
    pub(crate) members: BTreeMap<MemberId, Member>,
    pub(crate) removed: BTreeSet<MemberId>,
    pub(crate) version: Option<String>,
}

impl Cluster {
    pub(crate) fn may_add(&self, new: &Member) -> Result<(), RequestError> {
        if self.removed.contains(&new.id) {
            return Err(RequestError::MemberNotFound);
        }
        if self.members.contains_key(&new.id) {
            return Err(RequestError::MemberExists);
        }
        self.urls_are_free(new.id, &new.peer_urls)?;
        let learners = self.members.values().filter(|member| member.learner).count();
        if new.learner && learners >= LEARNERS_MAX { Err(RequestError::TooManyLearners) } else { Ok(()) }
    }

    pub(crate) fn may_update(&self, id: MemberId, peer_urls: &[String]) -> Result<(), RequestError> {
        self.member(id)?;
        self.urls_are_free(id, peer_urls)
    }

    /// Each of two removals may have passed the server's checks before the other one was applied.
    pub(crate) fn may_remove(&self, id: MemberId) -> Result<(), RequestError> {
        let has_other_voter = self.members.values().any(|member| member.id != id && !member.learner);
        if self.member(id)?.learner || has_other_voter { Ok(()) } else { Err(RequestError::LastVoter) }
    }

    pub(crate) fn may_promote(&self, id: MemberId) -> Result<(), RequestError> {
        if self.member(id)?.learner { Ok(()) } else { Err(RequestError::MemberNotLearner) }
    }

    pub(crate) fn member(&self, id: MemberId) -> Result<&Member, RequestError> {
        self.members.get(&id).ok_or(RequestError::MemberNotFound)
    }

    pub(crate) fn list(&self) -> Vec<Member> {
        self.members.values().cloned().collect()
    }

    fn urls_are_free(&self, id: MemberId, urls: &[String]) -> Result<(), RequestError> {
        let others = self.members.values().filter(|member| member.id != id);
        let taken = others.flat_map(|member| &member.peer_urls).any(|url| urls.contains(url));
        if taken { Err(RequestError::PeerUrlExists) } else { Ok(()) }
    }
}

/// Why a member's row cannot be parsed.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    #[error("{0}")]
    NotJson(#[from] serde_json::Error),
    #[error("id is not a number")]
    NoId,
    #[error("{0} is not a list")]
    NotList(&'static str),
    #[error("{0} contains a value that is not a string")]
    NotText(&'static str),
}

/// Key of a member's row: its id in hexadecimal without padding.
pub fn member_key(id: MemberId) -> String {
    format!("{:x}", id.0)
}

/// Parses a [`member_key`].
pub fn parse_member_key(key: &[u8]) -> Option<MemberId> {
    let text = std::str::from_utf8(key).ok()?;
    u64::from_str_radix(text, 16).ok().map(MemberId)
}

/// Encodes a member's row, byte for byte as etcd does.
pub fn member_json(member: &Member) -> String {
    let urls = |urls: &[String]| urls.iter().map(|url| json_text(url)).collect::<Vec<_>>().join(",");
    let mut json = format!("{{\"id\":{},\"peerURLs\":[{}]", member.id, urls(&member.peer_urls));
    if member.learner {
        json += ",\"isLearner\":true";
    }
    if !member.name.is_empty() {
        json += &format!(",\"name\":{}", json_text(&member.name));
    }
    if !member.client_urls.is_empty() {
        json += &format!(",\"clientURLs\":[{}]", urls(&member.client_urls));
    }
    json + "}"
}

/// Parses a [`member_json`].
///
/// # Errors
/// A field is invalid.
pub fn parse_member_json(json: &[u8]) -> Result<Member, MemberError> {
    let value: Value = serde_json::from_slice(json)?;
    let urls = |name: &'static str| match &value[name] {
        Value::Null => Ok(Vec::new()),
        Value::Array(urls) => {
            let texts = urls.iter().map(|url| url.as_str().map(str::to_owned));
            texts.collect::<Option<Vec<_>>>().ok_or(MemberError::NotText(name))
        }
        _ => Err(MemberError::NotList(name)),
    };
    Ok(Member {
        id: MemberId(value["id"].as_u64().ok_or(MemberError::NoId)?),
        name: value["name"].as_str().unwrap_or_default().to_owned(),
        peer_urls: urls("peerURLs")?,
        client_urls: urls("clientURLs")?,
        learner: value["isLearner"].as_bool().unwrap_or_default(),
    })
}

/// Quotes text as Go's `encoding/json` does, which also escapes HTML characters and U+2028 and U+2029.
fn json_text(text: &str) -> String {
    let quoted = Value::from(text).to_string();
    let mut out = String::with_capacity(quoted.len());
    for c in quoted.chars() {
        match c {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => out += &format!("\\u{:04x}", c as u32),
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_row_is_encoded_as_in_etcd() {
        let mut member = Member {
            id: MemberId(0x8e9e_05c5_2164_694d),
            name: "default".into(),
            peer_urls: vec!["http://localhost:2380".into()],
            client_urls: vec!["http://localhost:2379".into()],
            learner: false,
        };
        let json = concat!(
            r#"{"id":10276657743932975437,"peerURLs":["http://localhost:2380"],"#,
            r#""name":"default","clientURLs":["http://localhost:2379"]}"#
        );
        assert_eq!(member_json(&member), json);
        assert_eq!(parse_member_json(json.as_bytes()).unwrap(), member);
        (member.name, member.client_urls, member.learner) = (String::new(), vec![], true);
        member.peer_urls = vec!["http://h?a&b".into()];
        let json = r#"{"id":10276657743932975437,"peerURLs":["http://h?a\u0026b"],"isLearner":true}"#;
        assert_eq!(member_json(&member), json);
        assert_eq!(parse_member_json(json.as_bytes()).unwrap(), member);
        assert_eq!(member_key(member.id), "8e9e05c52164694d");
        assert_eq!(parse_member_key(b"8e9e05c52164694d"), Some(member.id));
        assert_eq!(member_key(MemberId(10)), "a");
    }
}
