//! Parses the Markdown pages of the manual and checks their links. Relative paths begin at the root of the workspace.

use crate::workspace;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// A fenced block: the word behind the fence, and its lines.
pub type Fenced = (String, String);

/// The text of a page without its fenced blocks, and these blocks.
pub fn parse(page: &Path) -> (String, Vec<Fenced>) {
    let mut text = String::new();
    let mut blocks = Vec::new();
    let mut inside = None::<Fenced>;
    for line in fs::read_to_string(workspace().join(page)).unwrap().lines() {
        match (line.trim_start().strip_prefix("```"), &mut inside) {
            (Some(word), None) => inside = Some((word.to_owned(), String::new())),
            (Some(_), Some(_)) => blocks.extend(inside.take()),
            (None, Some((_, block))) => *block += &format!("{line}\n"),
            (None, None) => text += &format!("{line}\n"),
        }
    }

    assert!(inside.is_none(), "{}: a block has no end", page.display());
    (text, blocks)
}

/// The pages of the manual below `root`: the guides, the reference and the internals.
pub fn manual(root: &Path) -> Vec<PathBuf> {
    let entries =
        ["docs", "docs/reference", "docs/internals"].into_iter().flat_map(|dir| fs::read_dir(root.join(dir)).unwrap());
    entries
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
        .collect()
}

/// The targets of all links in a text.
pub fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](").skip(1).map(|rest| rest.split(')').next().unwrap())
}

/// The anchor that GitHub makes from a heading.
pub fn anchor(heading: &str) -> String {
    let kept = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    kept.chars().filter(|one| one.is_alphanumeric() || ['-', '_'].contains(one)).collect()
}

fn anchors(page: &Path) -> BTreeSet<String> {
    parse(page).0.lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

/// Checks that all links on these pages lead to a file, and to a heading if they name one.
#[track_caller]
pub fn assert_links(pages: &[PathBuf]) {
    let mut broken = Vec::new();
    for page in pages {
        let (text, _) = parse(page);
        for link in links(&text).filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').map_or((link, None), |(file, anchor)| (file, Some(anchor)));
            let target = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            if !workspace().join(&target).exists() || anchor.is_some_and(|anchor| !anchors(&target).contains(anchor)) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}
