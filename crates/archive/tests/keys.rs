//! A removed key reads no new file, also not through key rings.

use eyrie_archive::keys::{KeyRing, KeyState};

#[test]
fn a_removed_key_exposes_each_key_that_it_reaches_through_rings() {
    let ring = |to, holds| KeyRing { sealed_to: list(to), holds: list(holds), content: String::new() };
    let rings = vec![ring("b", "c"), ring("other stolen", "a b"), ring("new", "stolen")];
    let keys = KeyState { rings, removed: list("retired stolen").into_iter().collect() };
    for recipients in ["retired", "stolen", "a", "b", "c", "new stolen", "new c", "c new"] {
        assert!(keys.find_exposure(&list(recipients)).is_some(), "{recipients}");
    }
    assert_eq!(keys.find_exposure(&list("new other")), None);
}

#[test]
fn a_later_change_keeps_the_earlier_removals() {
    let removal = |keys| KeyState { rings: Vec::new(), removed: list(keys).into_iter().collect() };
    assert_eq!(removal("a").with(&removal("b")).with(&KeyState::default()), removal("a b"));
}

fn list(keys: &str) -> Vec<String> {
    keys.split(' ').map(str::to_owned).collect()
}
