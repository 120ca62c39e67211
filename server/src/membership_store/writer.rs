//! Writes the membership directory while the server runs.
//!
//! Apache's files are written as well if that is possible, so that operators' scripts work and a directory can change
//! hands. `C` is the configuration file:
//!
//! | file | contents |
//! |---|---|
//! | `C` | the operator's settings and comments, and `dynamicConfigFile` as the last line |
//! | `C.bak` | `C` before its members moved out |
//! | `C.dynamic.<version>` | the members of a committed configuration |
//! | `C.dynamic.next` | the members and the version of the pending one |
//!
//! **Invariants**: each file is replaced atomically, and is durable when [`MembershipStore::store`] returns. A crash in
//! between leaves the old or the new committed configuration, and the pending one is removed last.
//!
//! **Not here**: how the stored members become settings at startup (`merge`).

use super::layout::{
    COMMITTED, CONFIGURED, DIR, EARLIER_LINES, OWN_LINE, PENDING, REPLACED, pending_beside, with_suffix,
};
use super::members::Members;
use super::refusal::MembershipRefusal;
use super::stored::StoredMembers;
use crate::coverage::Probe;
use crate::mutation::{self, Mutation};
use crate::settings::ConfigError;
use crate::settings::file::{self, Setting};
use crate::settings::parsed::{ParsedConfig, configured_members, is_member_key};
use crate::settings::text;
use corral_engine::StorageError;
use corral_engine::disk::files::Files;
use corral_engine::disk::replace_file::{make_dir, sync_dir};
use corral_engine::history::identity::Identity;
use corral_proto::Zxid;
use corral_zab::Configuration;
use corral_zab::server_spec::{Endpoint, ServerSpec};
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// [`EARLIER_LINES`] keeps so many of the server's later lines in front of its first one.
const LATER_LINES_MAX: usize = 32;

/// The durable membership of one member.
#[derive(Debug)]
pub struct MembershipStore {
    files: Arc<dyn Files>,
    dir: PathBuf,
    /// The version of the committed configuration in `dir`, as far as this process has written it.
    stored: Zxid,
    /// The configuration file, and the version that it names. `None` if it cannot be rewritten.
    config_file: Option<(PathBuf, Zxid)>,
    /// The line of this server in the static configuration, until it is stored.
    first_line: Option<String>,
    /// The line with which this server listens.
    own: ServerSpec,
    /// The members in the configuration at startup, whether or not they are in force.
    configured: Option<Configuration>,
}

impl MembershipStore {
    /// The files of a server that has started with these `members`.
    pub fn new(files: Arc<dyn Files>, members: &Members, data_dir: &Path) -> MembershipStore {
        let absolute = |(path, version): &(PathBuf, Zxid)| Some((std::path::absolute(path).ok()?, *version));
        let config_file = members.rewritable_file.as_ref().and_then(absolute);
        let first_line =
            (members.membership.version() == Zxid::ZERO).then(|| format!("server.{}={}", members.me, members.own));
        MembershipStore {
            files,
            dir: data_dir.join(DIR),
            stored: Zxid::ZERO,
            config_file,
            first_line,
            own: members.own.clone(),
            configured: None,
        }
    }

    /// Reads what is stored for a server with this configuration. `read` reads one file.
    pub(crate) fn read(
        parsed: &ParsedConfig,
        read: impl Fn(&Path) -> io::Result<String>,
    ) -> Result<StoredMembers, ConfigError> {
        StoredMembers::read(parsed, read)
    }

    /// Also stores the members in `settings` while this server is the only voter, so that startup can detect an edit.
    pub(crate) fn with_settings(self, settings: &[Setting]) -> MembershipStore {
        MembershipStore { configured: configured_members(settings), ..self }
    }

    /// The version of the members in the configuration file. `None` if it cannot be rewritten.
    pub(crate) fn configured_version(&self) -> Option<Zxid> {
        self.config_file.as_ref().map(|(_, version)| *version)
    }

    /// Makes the membership that startup has read durable, and brings all files up to date if that is possible.
    ///
    /// # Errors
    /// The data directory cannot be synced.
    pub fn resume(&mut self, members: &Members) -> Result<(), StorageError> {
        // A process that was killed may have renamed a file without syncing its directory. A power loss would then take
        // back what this process acts on.
        if self.dir.is_dir() && !mutation::is_on(Mutation::MembershipIsNotSyncedAtStartup) {
            sync_dir(&*self.files, &self.dir)?;
        }

        // Apache's files may be behind those in the data directory, or the other way round.
        if members.membership.version() > Zxid::ZERO
            && let Err(error) = self.store(members)
        {
            tracing::warn!("{error}");
        }
        Ok(())
    }

    /// Records a line that this server gives up, because the operator may have copied it into the configuration file.
    fn store_earlier_line(&self, line: &str) -> Result<(), StorageError> {
        let path = self.dir.join(EARLIER_LINES);
        let known = match text::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            read => read.map_err(StorageError::io("read", &path))?,
        };

        let mut lines = known.lines();
        let first = lines.next_back();
        let later = [line].into_iter().chain(lines.filter(|other| *other != line)).take(LATER_LINES_MAX);
        let text = later.chain(first).collect::<Vec<_>>().join("\n");
        self.replace(&path, text.as_bytes(), None)
    }

    /// Makes the membership of `members` durable, with this server's line.
    ///
    /// # Errors
    /// The data directory cannot be written.
    pub fn store(&mut self, members: &Members) -> Result<(), StorageError> {
        let committed = members.membership.committed();
        let pending = members.membership.pending();

        if self.stored == Zxid::ZERO {
            make_dir(&*self.files, &self.dir)?;
            if let Some(Ok(Some(history))) = self.dir.parent().map(Identity::read)
                && Identity::read(&self.dir).ok() != Some(Some(history))
            {
                history.write(&*self.files, &self.dir)?;
            }
        }

        if committed.version() > self.stored {
            self.store_committed(members)?;
        }

        // An edit that discards a pending list must find that list again after a restart, because it must not go back
        // behind it.
        if pending.is_some() || members.membership.version_floor() == committed.version() {
            self.store_pending(&self.dir.join(PENDING), pending.map(|pending| &**pending))?;
        }

        if let Some((path, version)) = self.config_file.take() {
            match self.store_beside(&path, version, members) {
                Ok(()) => self.config_file = Some((path, committed.version().max(version))),
                Err(error) => {
                    Probe::ConfigFileNotRewritten.hit();
                    // It would never be brought up to date.
                    _ = self.files.remove(&pending_beside(&path));
                    tracing::warn!("{error}; the members are kept only in {}", self.dir.display());
                }
            }
        }
        Ok(())
    }

    /// Writes a new committed configuration, after the files that a start needs to interpret it.
    fn store_committed(&mut self, members: &Members) -> Result<(), StorageError> {
        let committed = members.membership.committed();

        if let Some(line) = &self.first_line {
            self.replace(&self.dir.join(EARLIER_LINES), line.as_bytes(), None)?;
            self.first_line = None;
        }

        if members.own.addresses != self.own.addresses {
            self.store_earlier_line(&format!("server.{}={}", members.me, self.own))?;
            self.own = members.own.clone();
        }

        if committed.servers().get(&members.me) != Some(&members.own) {
            let own = format!("server.{}={}\nversion={:x}", members.me, members.own, committed.version().0);
            self.replace(&self.dir.join(OWN_LINE), own.as_bytes(), None)?;
        }

        if let Some(configured) = &self.configured
            && committed.ensemble().voters().eq([members.me])
        {
            let text = configured.clone().with_version(committed.version()).to_string();
            self.replace(&self.dir.join(CONFIGURED), text.as_bytes(), None)?;
        }

        self.replace(&self.dir.join(COMMITTED), committed.to_string().as_bytes(), None)?;
        self.stored = committed.version();
        Ok(())
    }

    /// Stores a membership in which this server's id belongs to another host, with a marker that prevents a restart.
    /// Returns the error with which the server stops.
    pub(crate) fn store_as_replaced(&mut self, members: &Members) -> StorageError {
        let marker = self.dir.join(REPLACED);
        if let Err(error) = self.replace(&marker, b"", None).and_then(|()| self.store(members)) {
            tracing::warn!("{error}");
        }
        MembershipRefusal::replaced(members, marker).into()
    }

    /// Writes Apache's files. `named` is the version that the configuration file has.
    fn store_beside(&self, config_file: &Path, named: Zxid, members: &Members) -> Result<(), StorageError> {
        let committed = members.membership.committed();
        if committed.version() > named {
            let dynamic_file = with_suffix(config_file, &format!(".dynamic.{:x}", committed.version().0));
            self.replace(&dynamic_file, sorted_lines(committed).as_bytes(), None)?;
            self.point_to(config_file, &dynamic_file, &members.own)?;
        }
        self.store_pending(&pending_beside(config_file), members.membership.pending().map(|pending| &**pending))
    }

    fn store_pending(&self, path: &Path, pending: Option<&Configuration>) -> Result<(), StorageError> {
        if let Some(pending) = pending
            && !mutation::is_on(Mutation::PendingChangesAreNotStored)
        {
            let text = format!("{}\nversion={:x}", sorted_lines(pending), pending.version().0);
            return self.replace(path, text.as_bytes(), None);
        }

        let Ok(text) = text::read(path) else { return Ok(()) };
        self.files.remove(path).map_err(StorageError::io("delete", path))?;
        // A change that is committed may come back after a crash, because startup ignores it.
        if Configuration::version_in(&text).is_some_and(|version| version <= self.stored) {
            return Ok(());
        }
        sync_dir(&*self.files, path.parent().unwrap_or(path))
    }

    /// Rewrites the configuration file, so that it names `dynamic_file`. A symbolic link stays one.
    fn point_to(&self, config_file: &Path, dynamic_file: &Path, own: &ServerSpec) -> Result<(), StorageError> {
        let unreadable = StorageError::io("read", config_file);
        let real_file = config_file.canonicalize().map_err(unreadable)?;
        let before = fs::read(&real_file).map_err(unreadable)?;
        let metadata = fs::metadata(&real_file).map_err(unreadable)?;

        let refused = |why: String| StorageError::Refused { path: config_file.to_owned(), why };
        if metadata.permissions().readonly() {
            return Err(refused("the file is read-only".to_owned()));
        }
        let settings = file::parse(config_file, &text::decode(&before)).map_err(|error| refused(error.to_string()))?;
        let name = dynamic_file.to_str().ok_or_else(|| refused("its path is not UTF-8".to_owned()))?;

        if settings.iter().any(|setting| is_member_key(&setting.key)) {
            self.replace(&with_suffix(config_file, ".bak"), &before, Some(&metadata))?;
        }
        self.replace(&real_file, &rewritten(&before, &settings, own, name), Some(&metadata))
    }

    /// Replaces a file atomically. It gets the owner and the permissions of `like` before its contents, which may have
    /// passwords.
    fn replace(&self, path: &Path, bytes: &[u8], like: Option<&Metadata>) -> Result<(), StorageError> {
        let unfinished = with_suffix(path, ".tmp");
        let written = self.files.create(&unfinished, false).and_then(|file| {
            if let Some(like) = like {
                file.set_permissions(like.permissions())?;
                fchown(&file, Some(like.uid()), Some(like.gid()))?;
            }
            self.files.write(&file, bytes, 0)?;
            self.files.sync(&file)?;
            self.files.rename(&unfinished, path)
        });
        if let Err(error) = written {
            _ = self.files.remove(&unfinished);
            return Err(StorageError::io("write", path)(error));
        }

        sync_dir(&*self.files, path.parent().unwrap_or(path))
    }
}

/// The members as Apache writes them into a dynamic file.
fn sorted_lines(configuration: &Configuration) -> String {
    let mut lines = configuration.lines();
    lines.sort();
    lines.join("\n")
}

/// The configuration file without its members, and without the settings that contradict this server's `own` line. All
/// other lines stay byte for byte, unless the file is UTF-16 or has the line ends of an old Mac.
fn rewritten(before: &[u8], settings: &[Setting], own: &ServerSpec, dynamic_file: &str) -> Vec<u8> {
    let mut outdated_lines = Vec::new();
    for setting in settings.iter().filter(|setting| is_outdated(setting, own)) {
        let Setting { key, value, .. } = setting;
        if key.ends_with("Address") {
            tracing::warn!(
                "{key}={value} is removed from the configuration file, because this server's line now names another \
                 address"
            );
        }
        outdated_lines.extend(setting.line());
    }

    let decoded = text::decode(before);
    let is_plain =
        !before.contains(&0) && decoded.matches('\n').count() == before.iter().filter(|byte| **byte == b'\n').count();
    let source = if is_plain { before } else { decoded.as_bytes() };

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
    after.extend(format!("dynamicConfigFile={}{line_end}", escaped(dynamic_file)).bytes());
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
        rewritten(before, &settings, &ServerSpec::parse(own).unwrap(), "/é\\/zoo.cfg.dynamic.1f")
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
