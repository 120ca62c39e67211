//! Edits the members in the operator's configuration file.
//!
//! **Invariants**: the file is replaced atomically, and keeps its owner, its permissions and all other lines. A
//! symbolic link stays one.

use super::layout::with_suffix;
use crate::settings::file::{self, Setting};
use crate::settings::parsed::is_member_key;
use crate::settings::text;
use corral_engine::StorageError;
use corral_engine::disk::files::{Files, RealFiles};
use corral_engine::disk::replace_file::sync_dir;
use corral_zab::Configuration;
use corral_zab::server_spec::{Endpoint, ServerSpec};
use std::fs::{self, Metadata};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

struct Original {
    real_path: PathBuf,
    bytes: Vec<u8>,
    metadata: Metadata,
    settings: Vec<Setting>,
}

impl Original {
    fn read(path: &Path) -> Result<Original, StorageError> {
        let unreadable = StorageError::io("read", path);
        let real_path = path.canonicalize().map_err(unreadable)?;
        let bytes = fs::read(&real_path).map_err(unreadable)?;
        let metadata = fs::metadata(&real_path).map_err(unreadable)?;
        let settings = file::parse(path, &text::decode(&bytes)).map_err(|error| refused(path, &error.to_string()))?;
        Ok(Original { real_path, bytes, metadata, settings })
    }
}

fn refused(path: &Path, why: &str) -> StorageError {
    StorageError::Refused { path: path.to_owned(), why: why.to_owned() }
}

/// Writes `members` to `dynamic_file`, and makes the file name that instead of its own. `own` is this server's line.
pub(super) fn point_to(
    files: &dyn Files,
    path: &Path,
    dynamic_file: &Path,
    members: &str,
    own: &ServerSpec,
) -> Result<(), StorageError> {
    let Original { real_path, bytes, metadata, settings } = Original::read(path)?;
    if metadata.permissions().readonly() {
        return Err(refused(path, "the file is read-only"));
    }
    let name = dynamic_file.to_str().ok_or_else(|| refused(path, "its path is not UTF-8"))?;

    // After a rollback, ZooKeeper reads both files, possibly as another user.
    replace(files, dynamic_file, members.as_bytes(), Some(&metadata))?;
    if settings.iter().any(|setting| is_member_key(&setting.key)) {
        replace(files, &with_suffix(path, ".bak"), &bytes, Some(&metadata))?;
    }
    replace(files, &real_path, &with_pointer(&bytes, &settings, own, name), Some(&metadata))
}

/// The lines that make a server a member of this static list.
pub(crate) fn static_lines(members: &Configuration) -> Vec<String> {
    let mut lines = members.lines();
    if lines.len() == 1 {
        lines.push("standaloneEnabled=false".to_owned());
    }
    lines
}

/// Makes the file list these members instead of its own, or of a dynamic file.
pub(crate) fn write_static_members(path: &Path, members: &Configuration) -> Result<(), StorageError> {
    let Original { real_path, bytes, metadata, settings } = Original::read(path)?;
    let lines = static_lines(members);
    let mut replaced_keys = vec!["dynamicConfigFile", "peerType"];
    if members.servers().len() == 1 {
        replaced_keys.push("standaloneEnabled");
    }

    let outdated =
        settings.iter().filter(|setting| is_member_key(&setting.key) || replaced_keys.contains(&&*setting.key));
    replace(&RealFiles, &real_path, &rewritten(&bytes, &Vec::from_iter(outdated), &lines), Some(&metadata))
}

/// Replaces a file atomically. It gets the owner and the permissions of `like` before its contents, which may have
/// passwords.
pub(super) fn replace(
    files: &dyn Files,
    path: &Path,
    bytes: &[u8],
    like: Option<&Metadata>,
) -> Result<(), StorageError> {
    let unfinished = with_suffix(path, ".tmp");
    let written = files.create(&unfinished, false).and_then(|file| {
        if let Some(like) = like {
            file.set_permissions(like.permissions())?;
            fchown(&file, Some(like.uid()), Some(like.gid()))?;
        }
        files.write(&file, bytes, 0)?;
        files.sync(&file)?;
        files.rename(&unfinished, path)
    });
    if let Err(error) = written {
        _ = files.remove(&unfinished);
        return Err(StorageError::io("write", path)(error));
    }

    sync_dir(files, path.parent().unwrap_or(path))
}

/// The file without its members, and without the settings that contradict this server's `own` line.
fn with_pointer(before: &[u8], settings: &[Setting], own: &ServerSpec, dynamic_file: &str) -> Vec<u8> {
    let outdated = Vec::from_iter(settings.iter().filter(|setting| is_outdated(setting, own)));
    for Setting { key, value, .. } in &outdated {
        if key.ends_with("Address") {
            tracing::warn!(
                "{key}={value} is removed from the configuration file, because this server's line now names another \
                 address"
            );
        }
    }
    rewritten(before, &outdated, &[format!("dynamicConfigFile={}", escaped(dynamic_file))])
}

/// The file without the `outdated` settings, and with `new_lines` at its end. All other lines stay byte for byte.
fn rewritten(before: &[u8], outdated: &[&Setting], new_lines: &[String]) -> Vec<u8> {
    let outdated_lines = Vec::from_iter(outdated.iter().filter_map(|setting| setting.line()));
    // The file is converted if it is not UTF-8 like the new lines, or if its lines are not those that `\n` ends.
    let decoded = text::decode(before);
    let has_same_lines = decoded.matches('\n').count() == before.iter().filter(|byte| **byte == b'\n').count();
    let source = if has_same_lines && !before.contains(&0) { before } else { decoded.as_bytes() };

    let mut after = Vec::new();
    let mut drops_next = false;
    let mut joins = false;
    for (number, line) in (1..).zip(source.split_inclusive(|byte| *byte == b'\n')) {
        let drops = drops_next || outdated_lines.contains(&number);
        let content = line.strip_suffix(b"\n").map_or(line, |line| line.strip_suffix(b"\r").unwrap_or(line));
        let continues = content.iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1;
        drops_next = drops && continues;
        if !drops {
            after.extend_from_slice(line);
            joins = continues;
        }
    }

    let line_end = if after.ends_with(b"\r\n") { "\r\n" } else { "\n" };
    let is_open = !after.is_empty() && !after.ends_with(b"\n");
    after.extend(line_end.repeat(usize::from(is_open) + usize::from(joins)).bytes());
    for line in new_lines {
        after.extend(format!("{line}{line_end}").bytes());
    }
    after
}

/// Returns true if a dynamic file with this server's `own` line replaces or contradicts the setting.
fn is_outdated(setting: &Setting, own: &ServerSpec) -> bool {
    let value = &setting.value;
    let is_other_port = |listed: &Endpoint| value.parse() != Ok(listed.port);
    let is_other_host = |listed: &Endpoint| !listed.is_wildcard() && listed.host != value.trim_matches(['[', ']']);

    match setting.key.as_str() {
        "dynamicConfigFile" | "peerType" => true,
        "clientPort" => own.client.as_ref().is_some_and(is_other_port),
        "clientPortAddress" => own.client.as_ref().is_some_and(is_other_host),
        "secureClientPort" => own.secure_client.as_ref().is_some_and(is_other_port),
        "secureClientPortAddress" => own.secure_client.as_ref().is_some_and(is_other_host),
        key => is_member_key(key),
    }
}

/// A value as Java's properties files need it.
fn escaped(value: &str) -> String {
    let escape = |c: char| match c {
        '\\' => "\\\\".to_owned(),
        ' '..='~' | '\u{10000}'.. => c.to_string(),
        _ => format!("\\u{:04x}", c as u32),
    };
    value.chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewrite(before: &[u8], own: &str) -> Vec<u8> {
        let settings = file::parse(Path::new("zoo.cfg"), &text::decode(before)).unwrap();
        with_pointer(before, &settings, &ServerSpec::parse(own).unwrap(), "/é\\/zoo.cfg.dynamic.1f")
    }

    const POINTER: &str = "dynamicConfigFile=/\\u00e9\\\\/zoo.cfg.dynamic.1f";

    #[test]
    fn the_operators_lines_survive_byte_for_byte() {
        let before = b"# caf\xe9\r\nclientPort=2181\r\nserver.1=a:\\\r\n  1:2\r\nclientPortListenBacklog = 9\r\ndynamicConfigFile=old";
        let kept = &b"# caf\xe9\r\nclientPort=2181\r\nclientPortListenBacklog = 9\r\n"[..];
        assert_eq!(rewrite(before, "a:1:2;2181"), [kept, POINTER.as_bytes(), b"\r\n"].concat());
    }

    #[test]
    fn settings_that_contradict_the_own_line_are_removed() {
        let before = b"clientPort=2181\nclientPortAddress=10.0.0.1\npeerType=observer\n";
        assert_eq!(rewrite(before, "a:1:2;2182"), format!("clientPortAddress=10.0.0.1\n{POINTER}\n").as_bytes());
        assert_eq!(rewrite(before, "a:1:2;a:2181"), format!("clientPort=2181\n{POINTER}\n").as_bytes());
    }

    #[test]
    fn the_new_line_is_a_setting_of_its_own_in_any_file() {
        let utf_16: Vec<u8> = "\u{feff}a=b\nserver.1=a:1:2".encode_utf16().flat_map(u16::to_be_bytes).collect();
        for before in [&b"a=b"[..], b"a=b\\", b"a=b\\\n", b"a=b\rserver.1=a:1:2\r", b"\xef\xbb\xbfa=b", &utf_16] {
            let after = file::parse(Path::new("zoo.cfg"), &text::decode(&rewrite(before, "a:1:2"))).unwrap();
            let after: Vec<_> = after.iter().map(|setting| (&*setting.key, &*setting.value)).collect();
            assert_eq!(after, [("a", "b"), ("dynamicConfigFile", "/é\\/zoo.cfg.dynamic.1f")], "{before:?}");
        }
    }
}
