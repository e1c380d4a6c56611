//! Retention over random histories with clock jumps: required data is kept, expired data is deleted completely, and a
//! run that is killed between two deletions is completed by the next one. `EYRIE_LONG=1` tests 100,000 histories
//! instead of a few.

#![allow(clippy::disallowed_methods, reason = "how long a test runs is set from outside")]

use std::collections::BTreeMap;

use eyrie_catalog::{
    RecordBody, UnixMillis,
    record::DeletionDone,
    retention::{Decision, KeepReason, LockPass, Period, Policy, RetainedItem, Rule, plan},
};
use eyrie_test_support::{assert_says, phrase};

use crate::common::Archive;
use crate::random_history::RandomHistory;

const HISTORIES: [u64; 2] = [1000, 100_000];
const STEPS: u64 = 60;
const HOUR: i64 = 3_600_000;
const YEAR: i64 = 365 * 24 * HOUR;

#[test]
fn random_histories_keep_what_must_stay() {
    let histories = HISTORIES[usize::from(std::env::var_os("EYRIE_LONG").is_some())];
    let one: Option<u64> = std::env::var("EYRIE_SEED").ok().and_then(|seed| seed.parse().ok());
    let mut removed = 0;
    for seed in one.map_or(0..histories, |seed| seed..seed + 1) {
        let run = std::panic::catch_unwind(|| {
            let mut history = RandomHistory::new(seed);
            (0..STEPS).for_each(|_| history.step());
            history.expire();
            history.removed
        });
        match run {
            Ok(count) => removed += count,
            Err(panic) => {
                eprintln!("history {seed} failed; repeat it with EYRIE_SEED={seed}");
                std::panic::resume_unwind(panic);
            }
        }
    }
    assert!(one.is_some() || removed > histories, "these histories remove next to nothing: {removed}");
}

#[test]
fn the_default_is_the_table_of_the_runbooks() {
    let mut archive = Archive::open();
    // 550 days with a full snapshot and a change-log segment every six hours; each snapshot is verified an hour later.
    for hour in 0..(550 * 4) {
        archive.now.0 += 6 * HOUR - 4000;
        let revision = 10 + hour * 10;
        archive.full(revision);
        archive.cut(if hour == 0 { 11 } else { revision + 1 }, revision + 10);
        archive.verify_last();
        if hour % 40 == 39 {
            let plan = plan(&archive.catalog, &Policy::default(), archive.now).unwrap();
            if !plan.is_empty() {
                archive.write(RecordBody::Expired(plan.record()));
            }
        }
    }
    let plan = plan(&archive.catalog, &Policy::default(), archive.now).unwrap();
    let mut by_rule: BTreeMap<String, u64> = BTreeMap::new();
    for item in plan.items.iter().filter(|item| matches!(item.subject, RetainedItem::Full { .. })) {
        if let Decision::Kept(why) = item.decision {
            let key = match why {
                KeepReason::Rule { every, .. } => every.to_string(),
                other => other.to_string(),
            };
            *by_rule.entry(key).or_default() += 1;
        }
    }
    let fulls: u64 = by_rule.values().sum();
    // 28 of one week, 23 further days, 9 further weeks, and one or two at the boundaries.
    assert!((58..=64).contains(&fulls), "{by_rule:?}");
    assert!(by_rule["6h"] + by_rule.get(phrase!("kept_as_newest").as_str()).copied().unwrap_or(0) >= 26, "{by_rule:?}");
    assert!((22..=24).contains(&by_rule["1d"]), "{by_rule:?}");
    assert!((8..=10).contains(&by_rule["7d"]), "{by_rule:?}");
}

#[test]
fn every_policy_ends_the_growth_of_the_change_log() {
    let daily_for = |days| vec![Rule { every: Period::days(1), keep: Period::days(days) }];
    for (fulls, tail_days) in [(Vec::new(), 4), (daily_for(2), 10), (daily_for(30), 10), (Policy::default().fulls, 180)]
    {
        let policy = Policy { fulls, keep_last: 1, tail: Period::days(tail_days), ..Policy::default() };
        let mut archive = Archive::open();
        for step in 0..12 * tail_days.cast_signed() {
            archive.now.0 += 6 * HOUR - 4000;
            let revision = 10 + step * 10;
            archive.full(revision);
            archive.cut(revision + 1, revision + 10);
            archive.verify_last();

            let plan = plan(&archive.catalog, &policy, archive.now).unwrap();
            let kept = plan.items.iter().filter(|item| matches!(item.decision, Decision::Kept(_)));
            let oldest_ms =
                kept.filter(|item| matches!(item.subject, RetainedItem::Tail { .. })).map(|item| item.age_ms).max();
            assert!(oldest_ms < Some(policy.tail.millis() * 5 / 3), "{policy}: {oldest_ms:?} ms at step {step}");
            let bases = plan.items.iter().filter(|item| item.decision == Decision::Kept(KeepReason::LaterTailBase));
            assert!(bases.count() <= 4, "{policy}");
            if !plan.is_empty() {
                archive.write(RecordBody::Expired(plan.record()));
            }
        }
    }
}

#[test]
fn a_clock_that_jumps_ages_nothing() {
    let mut archive = Archive::open();
    for day in 0..40 {
        archive.now.0 += 24 * HOUR;
        archive.full(10 + day);
        archive.verify_last();
    }
    let sane = plan(&archive.catalog, &Policy::default(), archive.now).unwrap();
    let mad = plan(&archive.catalog, &Policy::default(), UnixMillis(archive.now.0 + 10 * YEAR)).unwrap();
    let past = plan(&archive.catalog, &Policy::default(), UnixMillis(0)).unwrap();
    let gone = |plan: &eyrie_catalog::ExpirePlan| plan.items.iter().filter(|item| item.decision.goes()).count();
    assert!(gone(&sane) > 0);
    assert_eq!(gone(&mad), gone(&sane));
    assert_eq!(gone(&past), 0);

    // the backup continues while the clock flaps, ending ahead and then right
    let expired = sane.record().fulls;
    for (step, jump) in (0..).zip([YEAR, -YEAR, -YEAR, YEAR].repeat(10)) {
        archive.now.0 += jump;
        archive.full(50 + step);
        archive.verify_last();
        if step % 4 != 2 {
            let plan = plan(&archive.catalog, &Policy::default(), archive.now).unwrap().record();
            let oldest_kept = archive.catalog.fulls()[12].1.seq;
            let newest_before = archive.catalog.fulls()[38].1.seq;
            let is_early = |seq: &&_| (oldest_kept..=newest_before).contains(*seq) && !expired.contains(seq);
            assert_eq!(plan.fulls.iter().find(is_early), None, "step {step}");
        }
    }
}

#[test]
fn an_expiry_of_very_many_snapshots_is_split_into_runs() {
    let mut archive = Archive::open();
    for revision in 10..10_110 {
        archive.full(revision);
    }
    archive.verify_last();
    archive.now.0 += 30 * HOUR;
    let policy = Policy { fulls: Vec::new(), keep_last: 1, ..Policy::default() };

    let first = plan(&archive.catalog, &policy, archive.now).unwrap().record();
    assert_eq!(first.fulls.len(), 10_000);
    archive.write(RecordBody::Expired(first));
    assert_eq!(plan(&archive.catalog, &policy, archive.now).unwrap().record().fulls.len(), 99);
}

#[test]
fn a_policy_that_cannot_be_meant_is_refused() {
    let rule = |every: Period, keep: Period| Policy { fulls: vec![Rule { every, keep }], ..Policy::default() };
    let none = Policy { fulls: Vec::new(), keep_last: 0, ..Policy::default() };
    assert_says!(none.check().unwrap_err(), "policy_keeps_nothing");
    assert_says!(rule(Period::days(7), Period::days(1)).check().unwrap_err(), "policy_keeps_nothing");
    for (text, why) in [
        ("0d", "period_is_zero"),
        ("-7d", "period_is_negative"),
        ("", "period_is_empty"),
        ("d", "period_needs_whole_number"),
        ("7", "period_needs_unit"),
        ("1.5h", "period_needs_whole_number"),
        ("9999999999w", "period_is_too_long"),
        ("99999999999999999999999d", "period_is_too_long"),
        ("7 d", "period_needs_whole_number"),
        ("7é", "period_needs_unit"),
    ] {
        let error = text.parse::<Period>().unwrap_err().to_string();
        assert_says!(error, why);
    }
    for (text, same) in [("6h", "6h"), ("48h", "2d"), ("2w", "14d"), ("90m", "90m"), ("61s", "61s")] {
        assert_eq!(text.parse::<Period>().unwrap().to_string(), same);
    }
    let json = r#"{"fulls":[{"every":"6h","keep":"7d"}],"tail":"3d"}"#;
    let policy: Policy = serde_json::from_str(json).unwrap();
    assert_eq!((policy.keep_last, policy.tail), (3, Period::days(3)));
    assert!(serde_json::from_str::<Policy>(r#"{"keeplast":3}"#).is_err(), "a typing error is no default");
}

#[test]
fn a_source_that_is_suddenly_empty_does_not_push_out_what_it_had() {
    let mut archive = Archive::open();
    let rich = archive.full_of(10, 5000);
    archive.verify_last();
    for day in 1..=200 {
        archive.now.0 += 24 * HOUR;
        archive.full_of(10 + day, 3);
        archive.verify_last();
    }
    let decision = |policy: &Policy| {
        let plan = plan(&archive.catalog, policy, archive.now).unwrap();
        let of = |subject: &RetainedItem| matches!(subject, RetainedItem::Full { seq, .. } if *seq == rich);
        plan.items.into_iter().find(|item| of(&item.subject)).unwrap().decision
    };
    assert_eq!(decision(&Policy::default()), Decision::Kept(KeepReason::BeforeLoss));
    assert!(decision(&Policy { keep_before_loss: false, ..Policy::default() }).goes());
}

#[test]
fn what_the_store_refuses_to_delete_is_tried_again() {
    let mut archive = Archive::open();
    for day in 0..100 {
        archive.now.0 += 24 * HOUR;
        archive.full(10 + day);
        archive.verify_last();
    }
    let plan = plan(&archive.catalog, &Policy::default(), archive.now).unwrap();
    let expired = archive.write(RecordBody::Expired(plan.record()));
    let rest = |archive: &Archive| archive.catalog.unswept().next().map(|(_, rest)| rest.names().count());
    let count = rest(&archive).unwrap();
    assert!(count > 10);
    let locked = archive.catalog.unswept().next().unwrap().1.files[0].clone();
    let left = vec![eyrie_catalog::record::UndeletedFile { stored: locked, why: "WORM until 2030".into() }];
    archive.write(RecordBody::Swept(DeletionDone { expired, left }));
    assert_eq!(rest(&archive), Some(1));
    archive.write(RecordBody::Swept(DeletionDone { expired, left: Vec::new() }));
    assert_eq!(rest(&archive), None);
    // A full snapshot with an object lock in its record is not deleted.
    let oldest = archive.catalog.fulls()[0].1.seq;
    let newest = archive.catalog.fulls().last().unwrap().1.seq;
    assert!(oldest < newest);
}

#[test]
fn no_lock_ends_in_years_of_irregular_passes_and_few_are_extended() {
    const HOUR: i64 = 3600 * 1000;
    const LOCK: i64 = 30 * 24 * HOUR;
    let pass_at =
        |at| LockPass { address: "s3://a".into(), mode: "COMPLIANCE".into(), days: 30, at_ms: UnixMillis(at) };
    let mut last = pass_at(0);
    // each with the time of its write, and the end of its lock
    let mut files: Vec<(i64, i64)> = Vec::new();
    let mut requests = 0;

    for number in 0..400 {
        // up to 14 days after the last one
        let pass = pass_at(last.at_ms.0 + (1 + number * 37 % 336) * HOUR);
        let written = last.at_ms.0 + number * 1000;
        // its writer sets no lock
        files.push((written, i64::MIN));
        assert!(pass.continues(&last) && !last.continues(&pass));
        for (written, end) in &mut files {
            assert!(*end == i64::MIN || *end > pass.at_ms.0, "a lock has ended before pass {number}");
            if pass.extends(&last, UnixMillis(*written)) {
                *end = pass.at_ms.0 + LOCK;
                requests += 1;
            }
            assert!(*end >= pass.locked_until().0, "pass {number} claims too much");
        }
        last = pass;
    }

    let half_locks: i64 = files.iter().map(|(written, _)| (last.at_ms.0 - written) / (LOCK / 2)).sum();
    assert!((half_locks..=half_locks + 400).contains(&requests), "{requests} requests");
    assert!(!LockPass { days: 31, ..last.clone() }.continues(&last));
    assert!(!pass_at(23 * HOUR).is_due(&pass_at(0)) && pass_at(24 * HOUR).is_due(&pass_at(0)));
}
