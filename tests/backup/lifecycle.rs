//! Random histories of a backup, checked against a model. `docs/dev/testing.md` lists the variables that select them.

use eyrie_tests::lifecycle::Campaign;
use eyrie_tests::verdict::Verdict;

#[test]
fn backup_is_right_about_itself_in_random_histories() -> Verdict {
    Ok(Campaign::from_env()?.run()?)
}

#[test]
fn late_statistics_complete_the_revisions_before_a_gap() -> Verdict {
    let history = "flush flush-without-object take insert compact-etcd return-objects take";
    Ok(Campaign::from_env()?.with_histories(history)?.run()?)
}

#[test]
fn a_replica_has_the_same_last_drill_after_the_clock_was_set_back() -> Verdict {
    let history = "flush take change-clock:117 take complete-setup:0 change-clock:29 take complete-setup:1";
    Ok(Campaign::from_env()?.with_histories(history)?.run()?)
}

/// In the first history, a rebuilt index has a possible use of a damaged object. In the others, a lost record makes the
/// origin doubt a revision.
#[test]
fn a_replica_keeps_its_complete_points_when_the_origin_forgets() -> Verdict {
    let histories = [
        "return-objects:72 compact-segments:67+ lose-object:106 flush-without-object:34 delete-rows:0 take:94 \
         flush:115+ flush:103+ restore-latest:75 flush:7 create-collection:74 create-collection:22+ \
         flush-without-object:18 return-objects:97 compact-segments:63 damage-object:23 return-objects:31 take:89 \
         collect-garbage:67 restore:58 verify:103 insert:19+ return-objects:66 compact-segments:83+ \
         damage-object:93 insert:65+ compact-etcd:60 damage-object:10 repair:96 flush:54 take:83 take:20 \
         shorten-object:63 flush:41 compact-segments:25+ verify:48 take:13 restore:19 compact-segments:92 \
         compact-segments:33+ lose-object:10 compact-etcd:70 damage-index:116 take:15",
        "lose-object:53 return-objects:37 collect-garbage:28 insert:26 flush-without-object:116 \
         flush-without-object:20 create-collection:8+ take:32 expire:76 return-objects:114 return-objects:19 \
         take:40 flush-short-object:42 flush-without-object:4+ take:117 flush-without-object:74 damage-object:46 \
         repair:28 return-objects:62 return-objects:80 flush:16 verify:103 create-collection:93+ take:22 take:77 \
         take:52 insert:28 flush:29 damage-metadata:67 shorten-object:4 insert:10 insert:47 damage-index:58 \
         flush-without-object:81 compact-segments:87 drop-collection:17 flush:7+ damage-record:54 repair:23 \
         insert:114 insert:4+ take:36",
        "start-agent:86 insert:116+ kill:85 compact-etcd:33 flush:100+ repair:53 restore-latest:93 repair:30 \
         restore:48 restore:88 compact-segments:47+ take:25 flush:49+ damage-record:54 start-tail:83 start-tail:41 \
         flush:35 compact-etcd:69 repair:62 insert:100 compact-segments:32 insert:4 start-tail:60 restore:18 \
         drill:73 drop-collection:32 compact-etcd:66 insert:41+ compact-segments:109 compact-etcd:7 kill-take:85",
    ];
    Ok(Campaign::from_env()?.with_histories(&histories.join(";"))?.run()?)
}

/// The newest snapshot is lost after its verification; a replica loses its index; a rebuilt index meets a file of others,
/// and an object that Milvus's bucket has cut short.
#[test]
fn nothing_that_is_needed_is_deleted_after_damage() -> Verdict {
    let histories = [
        "flush take verify take verify damage-metadata:0 expire:1",
        "flush take verify take verify damage-metadata:3 expire:1",
        "flush-without-object insert take damage-lone-replica:21",
        "flush take add-foreign-file:1 damage-index repair flush take verify expire:1 flush take verify expire:1",
        "flush-many take damage-index shorten-object:61 take",
    ];
    Ok(Campaign::from_env()?.with_histories(&histories.join(";"))?.run()?)
}

#[test]
fn damage_to_a_version_that_was_copied_unfinished_costs_no_point() -> Verdict {
    let histories = [
        "insert:47+ compact-etcd:67 take:39 flush:20+ drill:83 shorten-object:85 compact-etcd:16 take:105 take:112 \
         return-objects:31 return-objects:1 return-objects:83 drop-collection:57 return-objects:39 take:70 \
         expire:35 compact-etcd:99 expire:37 damage-object:1 repair:29",
        "take:98 restore:34 change-clock:13 verify:115 repair:51 verify:68 verify:26 change-recipients:77 \
         expire:106 compact-etcd:14 start-tail:42 start-agent:5 start-agent:95 expire:101 flush-short-object:12 \
         return-objects:27 flush:11 insert:80 flush:99 expire:1 start-tail:17 expire:11 flush:41+ flush:86 \
         verify:79 damage-object:50 change-recipients:106 repair:52",
    ];
    Ok(Campaign::from_env()?.with_histories(&histories.join(";"))?.run()?)
}

#[test]
fn a_rebuilt_index_certifies_no_old_content_for_a_later_timeline() -> Verdict {
    let history = "flush:47 change-clock:44 take:88 take:56 take:92 take:58 take:77 damage-object:83 lose-object:77 \
         start-agent:113 create-collection:118 delete-rows:91 kill:52 damage-record:21 start-tail:98 \
         flush-without-object:101 kill-take:94 verify:37 compact-etcd:14 damage-record:107 restore:52 \
         flush-without-object:22+ return-objects:58 create-collection:87 repair:5 insert:51+ start-tail:108 \
         shorten-object:81 compact-segments:53 flush:43 compact-etcd:53 insert:95 repair:66 repair:51 \
         drill:96 shorten-object:119 restore:70 repair:21 stop:118 change-clock:73 flush-without-object:63 \
         verify:66 compact-etcd:65 damage-index:7 take:98";
    Ok(Campaign::from_env()?.with_histories(history)?.run()?)
}
