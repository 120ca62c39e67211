//! The files of pinned seeds, `mutations.txt` and `probes.txt`. Each line has a name and a seed.
//!
//! A change to the server or the simulator changes the events of a seed, which may then no longer detect its mutation
//! or reach its probe. The test fails with the command that replaces the stale seeds. If that search finds none,
//! coverage was lost.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The last seed that a search tries.
pub(crate) const SEARCH_MAX: u64 = 5000;

/// Seeds by the name of their mutation or probe.
pub(crate) type Pins = BTreeMap<String, u64>;

fn path(kind: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/sim/{kind}.txt"))
}

pub(crate) fn read(kind: &str) -> Pins {
    let parse = |line: &str| {
        let (name, seed) = line.split_once(' ')?;
        Some((name.to_owned(), seed.parse().ok()?))
    };
    let text = fs::read_to_string(path(kind)).expect("the file of pinned seeds is readable");
    text.lines().map(|line| parse(line).unwrap_or_else(|| panic!("{kind}.txt: {line:?} is not `NAME SEED`"))).collect()
}

pub(crate) fn write(kind: &str, pins: &Pins) {
    let lines: Vec<_> = pins.iter().map(|(name, seed)| format!("{name} {seed}\n")).collect();
    fs::write(path(kind), lines.concat()).expect("the file of pinned seeds is writable");
}

#[track_caller]
pub(crate) fn assert_none_stale(kind: &str, stale: &[impl std::fmt::Debug]) {
    assert!(
        stale.is_empty(),
        "the pinned seeds of these {kind} are stale or missing: {stale:?}\n\
         To find and pin new ones, run: CARGO_PROFILE_TEST_OPT_LEVEL=s \
         cargo test --workspace --test sim repin_{kind} -- --ignored --nocapture"
    );
}
