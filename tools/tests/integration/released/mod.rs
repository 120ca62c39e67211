//! Pins the names that users and their programs depend on: options, shell commands, `zoo.cfg` keys, metrics, admin
//! routes and JSON fields. The lists are in `tests/released`, with one name per line.
//!
//! A test fails if a pinned name is gone, and also if the product has a name that is not pinned. With
//! `CORRAL_PIN_NAMES=1`, the tests add new names to the lists instead. In the lists of JSON fields, `[]` stands for
//! each item of an array, and `*` for keys that are data.
//!
//! **Invariants**: no test removes a name from a list. The names do not depend on the host's hardware, user, load or
//! speed.
//!
//! **Not here**: what a name means.

mod options;
mod reports;
mod schema;
mod server;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

type Names = BTreeSet<String>;

/// Asserts that `list` has exactly the `current` names.
#[track_caller]
fn assert_pinned(list: &str, current: &Names) {
    assert_pinned_with(list, current, |name| current.contains(name));
}

/// Asserts that `list` has all `current` names, and that each of its names `works`, if only as an alias.
#[track_caller]
fn assert_pinned_with(list: &str, current: &Names, works: impl Fn(&str) -> bool) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/released/{list}.txt"));
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let mut pinned: Names = text.lines().map(str::to_owned).collect();
    if std::env::var_os("CORRAL_PIN_NAMES").is_some_and(|value| value == "1") {
        pinned.extend(current.iter().cloned());
        fs::write(&path, pinned.iter().map(|name| format!("{name}\n")).collect::<String>()).unwrap();
    }
    let gone: Vec<&String> = pinned.iter().filter(|name| !works(name)).collect();
    assert!(gone.is_empty(), "these names of tools/tests/released/{list}.txt must keep working: {gone:#?}");
    let new: Vec<&String> = current.difference(&pinned).collect();
    assert!(
        new.is_empty(),
        "these names are not in tools/tests/released/{list}.txt: {new:#?}\n\
         Pin them with: CORRAL_PIN_NAMES=1 cargo test --workspace --test tools_integration released::"
    );
}

/// The path of the field `name` in the JSON object at `parent`, which is empty for the root.
fn join(parent: &str, name: &str) -> String {
    if parent.is_empty() { name.to_owned() } else { format!("{parent}.{name}") }
}

/// The paths of all fields in `json`, which is at `path`. `has_data_keys` selects the objects whose keys become `*`.
fn fields(json: &serde_json::Value, path: &str, has_data_keys: &dyn Fn(&str) -> bool) -> Names {
    let mut names = Names::new();
    for item in json.as_array().into_iter().flatten() {
        names.extend(fields(item, &format!("{path}[]"), has_data_keys));
    }
    for (key, value) in json.as_object().into_iter().flatten() {
        let path = join(path, if has_data_keys(path) { "*" } else { key });
        names.extend(fields(value, &path, has_data_keys));
        names.insert(path);
    }
    names
}
