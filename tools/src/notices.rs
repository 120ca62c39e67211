//! `corral-tool notices`: the licences of everything that is linked into the programs, for the packages that contain
//! them. Many licences require that.
//!
//! `cargo metadata` names the crates, and each crate brings the files with its licence. Equal texts are printed once.
//!
//! **Invariant**: no linked crate is left out. One without a text of its own gets the text that its manifest names, or
//! is an error.

use crate::failure::Failure;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::env::consts::ARCH;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Options of `corral-tool notices`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The directory with the sources of Corral.
    #[arg(default_value = ".")]
    sources: PathBuf,
}

/// How the files begin that have licences, in upper case.
const NAMES: [&str; 6] = ["LICENSE", "LICENCE", "UNLICENSE", "COPYING", "COPYRIGHT", "NOTICE"];
/// Source files with such a name have no licence.
const CODE: [&str; 4] = ["rs", "toml", "c", "h"];
const LINE: &str = "--------------------------------------------------------------------------------";

/// The MIT licence, for crates that name it and have no file. Their authors stand before it.
const MIT: &str = r#"
Permission is hereby granted, free of charge, to any person obtaining a copy of this software and associated documentation files
(the "Software"), to deal in the Software without restriction, including without limitation the rights to use, copy, modify,
merge, publish, distribute, sublicense, and/or sell copies of the Software, and to permit persons to whom the Software is
furnished to do so, subject to the following conditions:

The above copyright notice and this permission notice shall be included in all copies or substantial portions of the Software.

THE SOFTWARE IS PROVIDED "AS IS", WITHOUT WARRANTY OF ANY KIND, EXPRESS OR IMPLIED, INCLUDING BUT NOT LIMITED TO THE WARRANTIES OF
MERCHANTABILITY, FITNESS FOR A PARTICULAR PURPOSE AND NONINFRINGEMENT. IN NO EVENT SHALL THE AUTHORS OR COPYRIGHT HOLDERS BE
LIABLE FOR ANY CLAIM, DAMAGES OR OTHER LIABILITY, WHETHER IN AN ACTION OF CONTRACT, TORT OR OTHERWISE, ARISING FROM, OUT OF OR IN
CONNECTION WITH THE SOFTWARE OR THE USE OR OTHER DEALINGS IN THE SOFTWARE.
"#;

/// A linked crate from elsewhere.
struct Crate {
    name: String,
    license: String,
    authors: String,
    dir: PathBuf,
}

pub fn run(options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    let path = options.sources.join("LICENSE");
    let own_license = fs::read_to_string(&path).map_err(|error| {
        Failure::Usage(format!("{}: {error}; name the directory with the sources of Corral", path.display()))
    })?;
    let crates = linked(&metadata(&options.sources)?);

    let standard = "Rust's standard library, MIT OR Apache-2.0";
    writeln!(out, "Corral is licensed under Apache-2.0. Its programs contain:\n\n{standard}")?;
    for library in &crates {
        writeln!(out, "{}, {}", library.name, library.license)?;
    }

    // By the text without its line breaks: the text as it is, and what it belongs to.
    let mut texts: BTreeMap<String, (String, BTreeSet<String>)> = BTreeMap::new();
    let mut add = |text: String, owner: &str| {
        let key = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let (_, owners) = texts.entry(key).or_insert_with(|| (text, BTreeSet::new()));
        owners.insert(owner.to_owned());
    };
    add(own_license.clone(), "Corral");
    add(own_license.clone(), "Rust's standard library");
    for library in &crates {
        for text in license_texts(library, &own_license)? {
            add(text, &library.name);
        }
    }

    for (text, owners) in texts.values() {
        let owners: Vec<&str> = owners.iter().map(String::as_str).collect();
        writeln!(out, "\n{LINE}\n{}\n{LINE}\n\n{}", owners.join(", "), text.trim_end())?;
    }
    Ok(())
}

/// The licence files of a crate or, if it has none, the standard text of the licence that it names.
fn license_texts(library: &Crate, apache_license: &str) -> Result<Vec<String>, Failure> {
    let dir = library.dir.display();
    let mut texts = Vec::new();
    find(&library.dir, &mut texts).map_err(|error| Failure::Failed(format!("{dir}: {error}")))?;
    if !texts.is_empty() {
        return Ok(texts);
    }

    let license = &library.license;
    if license.contains("Apache-2.0") {
        Ok(vec![apache_license.to_owned()])
    } else if license.contains("MIT") {
        Ok(vec![format!("Copyright (c) {}\n{MIT}", library.authors)])
    } else {
        Err(Failure::Failed(format!("{dir}: there is no file with the licence of this crate ({license:?})")))
    }
}

/// What cargo knows about the workspace in `sources` and all crates that it uses on Linux.
fn metadata(sources: &Path) -> Result<Value, Failure> {
    let platform = format!("{ARCH}-unknown-linux-gnu");
    let mut cargo = Command::new("cargo");
    cargo.args(["metadata", "--format-version", "1", "--locked", "--filter-platform", &platform]).current_dir(sources);

    let output = cargo.output().map_err(|error| Failure::Failed(format!("cannot run cargo: {error}")))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        return Err(Failure::Failed(format!(
            "cargo metadata: {}",
            stderr.split_whitespace().collect::<Vec<_>>().join(" ")
        )));
    }
    serde_json::from_slice(&output.stdout).map_err(|error| Failure::Failed(format!("cargo metadata: {error}")))
}

/// The crates from elsewhere that are linked into the programs of the workspace. Left out are those that only tests,
/// builds or macros need.
fn linked(metadata: &Value) -> Vec<Crate> {
    let packages = by_id(&metadata["packages"]);
    let nodes = by_id(&metadata["resolve"]["nodes"]);

    let mut linked = BTreeSet::new();
    let mut pending: Vec<String> = items(&metadata["workspace_members"]).iter().map(text).collect();
    pending.retain(|id| packages.get(id).is_some_and(|package| has_target(package, "bin")));
    while let Some(id) = pending.pop() {
        let Some(package) = packages.get(&id) else { continue };
        if has_target(package, "proc-macro") || !linked.insert(id.clone()) {
            continue;
        }

        let Some(node) = nodes.get(&id) else { continue };
        for dependency in items(&node["deps"]) {
            // The kind of an ordinary dependency is null.
            if items(&dependency["dep_kinds"]).iter().any(|kind| kind["kind"].is_null()) {
                pending.push(text(&dependency["pkg"]));
            }
        }
    }

    let foreign = linked.iter().map(|id| &packages[id]).filter(|package| !package["source"].is_null());
    let mut crates: Vec<Crate> = foreign
        .map(|package| Crate {
            name: format!("{} {}", text(&package["name"]), text(&package["version"])),
            license: text(&package["license"]),
            authors: items(&package["authors"]).iter().map(text).collect::<Vec<_>>().join(", "),
            dir: Path::new(&text(&package["manifest_path"])).parent().map(Path::to_owned).unwrap_or_default(),
        })
        .collect();
    crates.sort_by(|one, other| one.name.cmp(&other.name));
    crates
}

fn has_target(package: &Value, kind: &str) -> bool {
    items(&package["targets"]).iter().any(|target| items(&target["kind"]).contains(&kind.into()))
}

fn by_id(list: &Value) -> BTreeMap<String, &Value> {
    items(list).iter().map(|item| (text(&item["id"]), item)).collect()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Adds the texts of all licences in `dir` and below: a crate may contain the code of others.
fn find(dir: &Path, into: &mut Vec<String>) -> std::io::Result<()> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            find(&entry.path(), into)?;
        } else {
            names.push(entry.file_name().to_string_lossy().into_owned());
        }
    }

    let is_code =
        |name: &str| Path::new(name).extension().is_some_and(|suffix| CODE.iter().any(|code| suffix == *code));
    names.retain(|name| NAMES.iter().any(|begin| name.to_uppercase().starts_with(begin)) && !is_code(name));
    // Beside another file, `COPYING` only names the choice, or has the other choice.
    if names.iter().any(|name| !name.starts_with("COPYING")) {
        names.retain(|name| !name.starts_with("COPYING"));
    }

    names.sort_unstable();
    for name in names {
        into.push(String::from_utf8_lossy(&fs::read(dir.join(name))?).into_owned());
    }
    Ok(())
}
