//! The commands in advice, with the endpoints, revisions, IDs and URLs that were observed.

use eyrie_text::shell_word;

use crate::doctor::model::{Listed, Observations};

/// Revisions that a routine compaction keeps, as the recommended `--auto-compaction-retention` does.
pub(super) const REVISIONS_KEPT: i64 = 1000;

/// Writes commands for one cluster. Each is in backticks.
#[derive(Clone, Copy)]
pub(super) struct Commands<'a>(pub(super) &'a Observations);

impl<'a> Commands<'a> {
    /// `eyrie ctl` on one endpoint.
    pub(super) fn ctl_at(self, endpoint: &str, words: &str) -> String {
        self.line(&format!("ctl {words}"), endpoint)
    }

    /// `eyrie ctl` on the member that can serve it best. That is not `excluded` or a corrupt one, if there are others.
    pub(super) fn ctl(self, words: &str, excluded: Option<u64>) -> String {
        let is_corrupt = |id| self.0.alarms.iter().any(|(member, kind)| *member == id && kind == "CORRUPT");
        let is_usable = |id| Some(id) != excluded && !is_corrupt(id);

        let checked = self.0.members.iter().filter_map(|member| {
            let status = member.status.as_ref().ok()?;
            Some(((is_usable(status.member), !status.learner, true, status.leader != 0), &member.endpoint))
        });
        let listed = self.0.listed.iter().filter_map(|listed| {
            Some(((is_usable(listed.member), !listed.learner, false, false), listed.client_urls.first()?))
        });
        let best = checked.chain(listed).rev().max_by_key(|(fitness, _)| *fitness);
        self.ctl_at(best.map_or("", |(_, endpoint)| endpoint), words)
    }

    /// `eyrie doctor` on all members.
    pub(super) fn check_all(self) -> String {
        self.line("doctor --cluster", &self.responding().join(","))
    }

    /// How to get below the quota.
    pub(super) fn make_room(self) -> String {
        let compact = self.ctl(&format!("compaction {} --physical", self.newest_revision()), None);

        let responding = self.responding();
        let defragment = if self.0.members.len() < self.0.listed.len() {
            self.ctl("defrag --cluster", None)
        } else {
            self.ctl_at(&responding.join(","), "defrag")
        };

        let quotas = self.0.members.iter().filter_map(|member| super::quota_bytes(member.metrics.as_ref().ok()?));
        let quota = quotas.reduce(f64::max).map_or("a larger --quota-backend-bytes".into(), |quota| {
            format!("--quota-backend-bytes={:.0}", 2.0 * quota)
        });
        format!(
            "Compact the history, unless you have just done so: {compact}. Then defragment one member after the other: {defragment}. You may have to \
             defragment twice. If you need all of the remaining data, restart the members with {quota}"
        )
    }

    /// How to replace a member with an empty one. A clause that begins with a verb.
    pub(super) fn replace(self, id: u64) -> String {
        let listed = self.listed(id);
        let name = listed.map_or("NAME".into(), |listed| shell_word(&listed.name));
        let urls = listed.filter(|listed| !listed.peer_urls.is_empty());
        let urls = urls.map_or("URL".into(), |listed| shell_word(listed.peer_urls.join(",")));
        format!(
            "remove it: {}, move its data directory aside, add it as a learner: {}, and start and promote it \
             (docs/clusters.md#replace-a-member)",
            self.ctl(&format!("member remove {id:x}"), Some(id)),
            self.ctl(&format!("member add {name} --learner --peer-urls={urls}"), Some(id))
        )
    }

    /// What to do about the alarm CORRUPT of a member. Only one that the others can do without is to be removed.
    pub(super) fn repair_corruption(self, id: u64) -> String {
        let is_corrupt = |member| self.0.alarms.iter().any(|(other, kind)| *other == member && kind != "NOSPACE");
        let voters = || self.0.listed.iter().filter(|listed| !listed.learner);
        let intact = voters().filter(|voter| !is_corrupt(voter.member)).count();
        if self.listed(id).is_none() || intact < super::quorum::majority(voters().count()) {
            return format!(
                "Remove no member yet: no majority is known to have the right data. Compare the members: {}, and \
                 follow docs/clusters.md, \"A damaged member\". If the cluster has only one member, restore it from \
                 its backup",
                self.ctl("endpoint hashkv --cluster", None)
            );
        }
        format!(
            "Save a snapshot from another member: {}. Then stop this member, {}. Disarm the alarm only after that: {}",
            self.save_snapshot(Some(id)),
            self.replace(id),
            self.ctl("alarm disarm", Some(id))
        )
    }

    /// The newest revision of any member that responds.
    pub(super) fn newest_revision(self) -> i64 {
        let statuses = self.0.members.iter().filter_map(|member| member.status.as_ref().ok());
        statuses.map(|status| status.revision).max().unwrap_or_default()
    }

    /// How to save the data of a member other than `excluded`.
    pub(super) fn save_snapshot(self, excluded: Option<u64>) -> String {
        self.ctl(&format!("snapshot save snapshot-{}.db", self.0.now_secs), excluded)
    }

    pub(super) fn listed(self, id: u64) -> Option<&'a Listed> {
        self.0.listed.iter().find(|listed| listed.member == id)
    }

    fn responding(self) -> Vec<&'a str> {
        self.0.members.iter().filter(|member| member.status.is_ok()).map(|member| member.endpoint.as_str()).collect()
    }

    fn line(self, words: &str, endpoints: &str) -> String {
        let client = &self.0.client;
        let endpoints = shell_word(endpoints);
        let flags: String = client.flags.iter().map(|flag| format!(" {flag}")).collect();

        // `ctl` rejects a flag whose variable is set
        if client.has_endpoints_variable {
            format!("`ETCDCTL_ENDPOINTS={endpoints} eyrie {words}{flags}`")
        } else {
            format!("`eyrie {words} --endpoints={endpoints}{flags}`")
        }
    }
}
