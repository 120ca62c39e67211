//! Checks that the links of the manual work and that its table of contents is complete.
//!
//! **Not here**: the commands on its pages (`system`).

use corral_testkit::pages::{assert_links, links, parse};
use corral_testkit::workspace;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// All pages for people, as paths below the root.
fn pages() -> Vec<PathBuf> {
    let docs = fs::read_dir(workspace().join("docs")).unwrap().map(|entry| entry.unwrap().path());
    let docs = docs.filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    let docs = docs.map(|path| path.strip_prefix(workspace()).unwrap().to_owned());
    docs.chain(["README.md".into(), "engine/README.md".into()]).collect()
}

#[test]
fn every_link_leads_somewhere() {
    assert_links(&pages());
}

#[test]
fn the_table_of_contents_has_every_page() {
    let (text, _) = parse(Path::new("docs/README.md"));
    let named: BTreeSet<&str> = links(&text).collect();
    for page in pages().iter().filter_map(|page| page.strip_prefix("docs").ok()) {
        assert!(page == Path::new("README.md") || named.contains(page.to_str().unwrap()), "{}", page.display());
    }
}
