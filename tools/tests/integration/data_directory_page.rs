//! Generates `docs/reference/data-directory.md` from the engine's catalog. After a change of that table, run
//! `CORRAL_WRITE_PAGE=1 cargo test --workspace --test tools_integration data_directory_page`.

use corral_engine::history::catalog::{Class, ENTRIES};
use corral_testkit::workspace;
use std::fs;

const HEAD: &str = "\
# Data directory

This page lists every file and directory that Corral creates or reads in `dataDir` and `dataLogDir`. Without a
`dataLogDir`, all of them are in `dataDir`. `*` stands for a number, a zxid or another name.
";

const SECTIONS: [(Class, &str, &str); 4] = [
    (
        Class::History,
        "The history",
        "**Never delete these** unless an error message or [Troubleshooting](../troubleshooting.md) says so. They are\n\
         valid only together. The server purges old segments and snapshots by itself.",
    ),
    (Class::State, "Other state", "**Keep these**, with the same exception."),
    (
        Class::Quarantined,
        "Quarantined data",
        "No server uses this data. **You may delete it** once all members are serving and no writes are missing.\n\
         `corral-tool log` and `corral-tool snapshot` read quarantined logs and snapshots.",
    ),
    (Class::Disposable, "Caches and temporary files", "**You may delete these while the server is stopped.**"),
];

fn code_list<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

fn page() -> String {
    let mut page = HEAD.to_owned();

    for (class, title, rule) in SECTIONS {
        page += &format!("\n## {title}\n\n{rule}\n\n| Name | Location | Purpose |\n|---|---|---|\n");

        for entry in ENTRIES.iter().filter(|entry| entry.class == class) {
            let names = code_list(entry.names.iter().copied());
            let locations = code_list(entry.locations.iter().map(|location| location.name()));
            page += &format!("| {names} | {locations} | {} |\n", entry.purpose);
        }
    }
    page
}

#[test]
fn the_page_lists_the_files_of_the_catalog() {
    let path = workspace().join("docs/reference/data-directory.md");
    let page = page();
    assert_eq!(page.matches("\n| `").count(), ENTRIES.len(), "a class has no section");

    if std::env::var_os("CORRAL_WRITE_PAGE").is_some() {
        fs::write(&path, &page).unwrap();
    }
    assert!(page == fs::read_to_string(path).unwrap(), "write the page again (see the head of this file)");
}
