//! Checks the manual's links, titles and table of contents, and that Troubleshooting agrees with the alert rules and
//! the messages.
//!
//! **Not here**: the commands on its pages (`system`).

use crate::rules::rust_files;
use corral_testkit::pages::{anchor, assert_links, links, manual, parse};
use corral_testkit::workspace;
use std::fs;
use std::path::{Path, PathBuf};

const TROUBLESHOOTING: &str = "docs/troubleshooting.md";

#[test]
fn every_link_leads_somewhere() {
    assert_links(&manual(workspace()));
    assert_links(&["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "TESTING.md"].map(PathBuf::from));
    assert_links(
        &["engine", "server", "server/machine", "server/zab", "tools/lab"].map(|dir| Path::new(dir).join("README.md")),
    );
}

#[test]
fn every_page_is_in_the_table_of_contents_and_named_after_its_title() {
    let (contents, _) = parse(Path::new("docs/README.md"));
    for page in manual(workspace()).iter().filter(|page| !page.ends_with("README.md")) {
        assert!(links(&contents).any(|link| workspace().join("docs").join(link) == *page), "{}", page.display());
        assert_eq!(page.file_stem().unwrap(), &*anchor(parse(page).0.lines().next().unwrap()));
    }
}

#[test]
fn every_alert_links_to_the_entry_that_names_it() {
    let (page, _) = parse(Path::new(TROUBLESHOOTING));
    let rules = fs::read_to_string(workspace().join("docs/monitoring/alerts.yml")).unwrap();
    assert_eq!(rules.matches("- alert: ").count(), page.matches("`Corral").count());
    for rule in rules.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap();
        let entry = page.split("\n## ").find(|entry| entry.contains(&format!("`{name}`"))).expect(name);
        let link = format!("runbook: {TROUBLESHOOTING}#{}\n", anchor(entry.lines().next().unwrap()));
        assert!(rule.contains(&link), "{name} lacks {link}");
    }
}

#[test]
fn the_messages_in_troubleshooting_are_those_of_the_programs() {
    let files = ["server/src", "server/machine/src", "server/zab/src", "engine/src", "net"]
        .map(|dir| rust_files(&workspace().join(dir)).unwrap());
    let read =
        |file: &PathBuf| fs::read_to_string(file).unwrap().split("\\\n").map(str::trim_start).collect::<String>();
    let sources: Vec<String> = files.iter().flatten().map(read).collect();
    let (page, _) = parse(Path::new(TROUBLESHOOTING));
    let messages = Vec::from_iter(page.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()));
    let is_printed =
        |message: &str| sources.iter().any(|code| message.split('…').all(|part| code.contains(part.trim())));
    let stale = Vec::from_iter(messages.iter().filter(|message| !is_printed(message)));
    assert!(messages.len() > 30, "{stale:#?}");
    assert!(stale.is_empty(), "{stale:#?}");
}
