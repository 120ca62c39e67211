//! `corral-tool notices`: the licences of everything that is linked into the programs, for the packages that contain them. Many
//! licences ask for that.
//!
//! `cargo metadata` names the crates, and each crate brings the files with its licence. Equal texts are printed once.
//!
//! **Invariant**: no linked crate is left out. One without a text of its own gets the text that its manifest names, or is an
//! error.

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

/// Prints the notices.
///
/// # Errors
/// There are no sources, `cargo` cannot be run, or a crate has no licence.
pub fn run(options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    let own = options.sources.join("LICENSE");
    let unread =
        |error| Failure::Usage(format!("{}: {error}; name the directory with the sources of Corral", own.display()));
    let own = fs::read_to_string(&own).map_err(unread)?;
    let crates = linked(&metadata(&options.sources)?);
    let standard = "Rust's standard library, MIT OR Apache-2.0";
    writeln!(out, "Corral is licensed under Apache-2.0. Its programs contain:\n\n{standard}")?;
    crates.iter().try_for_each(|it| writeln!(out, "{}, {}", it.name, it.license))?;
    // By the text without its line breaks: the text as it is, and what it belongs to.
    let mut texts: BTreeMap<String, (String, BTreeSet<String>)> = BTreeMap::new();
    let mut add = |text: String, of: &str| {
        let key = text.split_whitespace().collect::<Vec<_>>().join(" ");
        texts.entry(key).or_insert_with(|| (text, BTreeSet::new())).1.insert(of.to_owned());
    };
    add(own.clone(), "Corral");
    add(own.clone(), "Rust's standard library");
    for it in &crates {
        let mut found = Vec::new();
        find(&it.dir, &mut found).map_err(|error| Failure::Failed(format!("{}: {error}", it.dir.display())))?;
        if found.is_empty() {
            found.push(match &it.license {
                license if license.contains("Apache-2.0") => own.clone(),
                license if license.contains("MIT") => format!("Copyright (c) {}\n{MIT}", it.authors),
                license => {
                    let dir = it.dir.display();
                    let why = format!("{dir}: there is no file with the licence of this crate ({license:?})");
                    return Err(Failure::Failed(why));
                }
            });
        }
        found.into_iter().for_each(|text| add(text, &it.name));
    }
    for (text, of) in texts.values() {
        let of: Vec<&str> = of.iter().map(String::as_str).collect();
        writeln!(out, "\n{LINE}\n{}\n{LINE}\n\n{}", of.join(", "), text.trim_end())?;
    }
    Ok(())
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

/// The crates from elsewhere that are linked into the programs of the workspace. Left out are those that only tests, builds
/// or macros need.
fn linked(metadata: &Value) -> Vec<Crate> {
    let items = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let by_id = |list: &Value| items(list).into_iter().map(|it| (text(&it["id"]), it)).collect::<BTreeMap<_, _>>();
    let (packages, nodes) = (by_id(&metadata["packages"]), by_id(&metadata["resolve"]["nodes"]));
    let builds = |package: &Value, kind: &str| {
        items(&package["targets"]).iter().any(|it| items(&it["kind"]).contains(&kind.into()))
    };
    let mut linked = BTreeSet::new();
    let mut ahead: Vec<String> = items(&metadata["workspace_members"]).iter().map(text).collect();
    ahead.retain(|id| packages.get(id).is_some_and(|package| builds(package, "bin")));
    while let Some(id) = ahead.pop() {
        if packages.get(&id).is_none_or(|package| builds(package, "proc-macro")) || !linked.insert(id.clone()) {
            continue;
        }
        // The kind of an ordinary dependency is null.
        let is_ordinary = |it: &Value| items(&it["dep_kinds"]).iter().any(|kind| kind["kind"].is_null());
        let used = nodes.get(&id).map(|node| items(&node["deps"])).unwrap_or_default();
        ahead.extend(used.iter().filter(|it| is_ordinary(it)).map(|it| text(&it["pkg"])));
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
    let is_code = |name: &str| Path::new(name).extension().is_some_and(|it| CODE.iter().any(|code| it == *code));
    names.retain(|name| NAMES.iter().any(|begin| name.to_uppercase().starts_with(begin)) && !is_code(name));
    // Beside another file, `COPYING` only names the choice, or has the other choice.
    let others = names.iter().filter(|name| !name.starts_with("COPYING")).count();
    names.retain(|name| others == 0 || !name.starts_with("COPYING"));
    names.sort_unstable();
    for name in names {
        into.push(String::from_utf8_lossy(&fs::read(dir.join(name))?).into_owned());
    }
    Ok(())
}
