//! Random histories of a backup, checked against a model. `CONTRIBUTING.md` lists the variables that select them.

use eyrie_tests::lifecycle::Campaign;
use eyrie_tests::verdict::Verdict;

#[test]
fn backup_is_right_about_itself_in_random_histories() -> Verdict {
    Ok(Campaign::from_env()?.run()?)
}
