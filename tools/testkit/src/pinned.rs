//! Compares the product's names with the lists in `tools/tests/released`, which have one name per line. The list
//! of log targets is in `server/src/cli`, because the server includes it.
//!
//! A test fails if a pinned name is gone, and also if the product has a name that is not pinned. With
//! `CORRAL_PIN_NAMES=1`, the tests add new names to the lists instead.
//!
//! A name that the last release's manual or `--help` shows must stay. Any other name may go, together with its line.

use crate::{WAIT_MAX, workspace};
use corral_net::client::four_letter_word;
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;

pub type Names = BTreeSet<String>;

fn path_of(list: &str) -> PathBuf {
    let dir = if list == "log-targets" { "server/src/cli" } else { "tools/tests/released" };
    workspace().join(format!("{dir}/{list}.txt"))
}

pub fn pinned_names(list: &str) -> Names {
    let path = path_of(list);
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    text.lines().map(str::to_owned).collect()
}

/// Asserts that `list` has exactly the `current` names.
#[track_caller]
pub fn assert_pinned(list: &str, current: &Names) {
    let path = path_of(list);
    let mut pinned = pinned_names(list);
    if std::env::var_os("CORRAL_PIN_NAMES").is_some_and(|value| value == "1") {
        pinned.extend(current.iter().cloned());
        let text: String = pinned.iter().map(|name| format!("{name}\n")).collect();
        fs::write(&path, text).unwrap();
    }

    let gone: Vec<&String> = pinned.difference(current).collect();
    assert!(
        gone.is_empty(),
        "these names of {} are gone: {gone:#?}\n\
         Delete their lines, unless the manual or --help of the last release shows them",
        path.display()
    );

    let new: Vec<&String> = current.difference(&pinned).collect();
    assert!(
        new.is_empty(),
        "these names are not in {}: {new:#?}\n\
         Pin them with: CORRAL_PIN_NAMES=1 cargo test --workspace --lib --bins \
         --test tidy --test tools_integration released::",
        path.display()
    );
}

/// The keys in a server's reply to the four-letter word `mntr` or `conf`.
pub fn names_in(server: SocketAddr, word: &str) -> Names {
    let reply = four_letter_word(server, word, WAIT_MAX).unwrap();
    reply.lines().filter_map(|line| Some(line.split_once(['\t', '='])?.0.to_owned())).collect()
}
