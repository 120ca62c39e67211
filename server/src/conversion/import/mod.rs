//! Turns the data of an Apache server into that of a Corral server.
//!
//! | the files are | the new server has |
//! |---|---|
//! | snapshots, and the log after the newest intact one | both, as after a start of Apache's server |
//! | a log from the server's first transaction on, and no snapshot yet | the whole log |
//! | a single snapshot, or one whose log is lost | the snapshot (`alone`) |
//!
//! **Invariants**: Apache's files are only read. The new server has the same nodes, access control lists,
//! sessions, epochs and last transaction. If the files have a digest of the tree, the new tree has the same one,
//! except for a [skew](corral_engine::tree::skew). Anything that is missing or cannot be verified is reported.

mod alone;

use super::apache;
use super::apache::directory::{Directory, EpochPair};
use super::apache::log::{self, Progress};
use super::apache::snapshot::{self, Image};
use super::error::{ConversionError, ImportError};
use super::new_dir::NewServer;
use super::summary;
use corral_engine::history::base_snapshot::is_before;
use corral_engine::tree::{Applied, NodeId};
use corral_engine::{StorageError, Tree};
use corral_proto::{Txn, Zxid};
use std::path::{Path, PathBuf};

/// How many of the newest snapshots an import skips in each further attempt to verify the tree.
const SKIPPED_SNAPSHOTS: [usize; 3] = [1, 3, 7];

/// The directories of the new server. They must be empty or not exist yet.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// Its `dataDir`.
    pub data: &'a Path,
    /// Its `dataLogDir`, if that is separate.
    pub log: Option<&'a Path>,
    /// The size of a log segment in bytes.
    pub segment_bytes: u64,
}

impl Target<'_> {
    fn create(self, tree: Tree) -> Result<NewServer, ConversionError> {
        NewServer::create(self.data, self.log, self.segment_bytes, tree)
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// The `dataDir` of the stopped ZooKeeper server, or a single snapshot.
    pub path: &'a Path,
    /// Its `dataLogDir`, if it has one.
    pub log: Option<&'a Path>,
    /// The operator accepts the loss of all writes after the newest snapshot.
    pub without_log: bool,
}

/// Imports. Returns a line that says what the new server has. Warnings about the source go to `warn`. After an error,
/// nothing new is left.
pub fn run(from: Source<'_>, to: Target<'_>, warn: &mut dyn FnMut(&str)) -> Result<String, ConversionError> {
    let (tree, evidence) = if from.path.is_file() {
        alone::import_file(from, to)?
    } else {
        let source = Directory::open(from.path, from.log)?;
        if from.without_log || source.logs.is_empty() {
            alone::import_newest(&source, from.without_log, to, warn)?
        } else {
            import_with_log(&source, to, warn).map_err(with_tool_remedy)?
        }
    };
    Ok(format!("{}; {evidence}", summary(&tree)))
}

/// Adds the remedy for the options of `corral-tool import`.
fn with_tool_remedy(error: ImportError) -> ConversionError {
    match error {
        ImportError::NoBeginning { .. } => {
            ConversionError::Usage(format!("{error}; specify the server's dataDir, and its dataLogDir with --log-dir"))
        }
        ImportError::Incomplete { snapshot: Some(start), .. } => {
            ConversionError::Failed(format!("{error}, or with --without-log only the newest snapshot, up to {start}"))
        }
        ImportError::Incomplete { snapshot: None, .. } => ConversionError::Failed(error.to_string()),
        ImportError::Other(error) => error,
    }
}

/// Imports a snapshot and the log after it, or the whole log if there is no snapshot. Also returns what shows that the
/// tree is right.
pub(super) fn import_with_log(
    source: &Directory,
    to: Target<'_>,
    warn: &mut dyn FnMut(&str),
) -> Result<(Tree, String), ImportError> {
    let unverified = match import_from(source, &source.snapshots, to, warn)? {
        Attempt::Imported(tree, evidence) => return Ok((*tree, evidence)),
        Attempt::Unverified(error) => error,
    };

    // A skew that began before the newest snapshot can only be derived from an older one. A log of an earlier epoch may
    // have transactions that a leader's snapshot has replaced.
    let epoch = source.snapshots.first().map(|(start, _)| start.epoch());
    let of_epoch = &source.snapshots[..source.snapshots.partition_point(|(start, _)| Some(start.epoch()) == epoch)];
    for skipped in SKIPPED_SNAPSHOTS.into_iter().filter(|skipped| skipped / 2 + 1 < of_epoch.len()) {
        let older = &of_epoch[skipped.min(of_epoch.len() - 1)..];
        warn(&format!("the log's digests do not confirm the tree; trying again from {}", older[0].1.display()));
        if let Ok(Attempt::Imported(tree, evidence)) = import_from(source, older, to, &mut |_| ()) {
            return Ok((*tree, evidence));
        }
    }
    Err(unverified)
}

/// The result of an import from one snapshot.
enum Attempt {
    /// With the evidence.
    Imported(Box<Tree>, String),
    /// The tree has not had the digests of the log.
    Unverified(ImportError),
}

/// Imports the first of these `snapshots` that is whole, and the log after it.
fn import_from(
    source: &Directory,
    snapshots: &[(Zxid, PathBuf)],
    to: Target<'_>,
    warn: &mut dyn FnMut(&str),
) -> Result<Attempt, ImportError> {
    let (start, image) = if snapshots.is_empty() {
        (Zxid::ZERO, Image { tree: Tree::new(0), digest: None })
    } else {
        newest(&source.path, snapshots, warn, snapshot::read)?
    };
    // A server that has applied nothing yet writes a digest of zero.
    let digest = image.digest.filter(|(zxid, _)| *zxid == start && start > Zxid::ZERO).map(|(_, digest)| digest);
    let mut progress = Progress { last: start, digest, gap: None };
    let mut server = to.create(image.tree)?;
    let mut beginning = source.snapshots.is_empty().then(Beginning::default);

    // A member's last transactions may be uncommitted, so its snapshot has only those that ZooKeeper's snapshot has
    // parts of.
    let is_member = source.epochs.of(start).is_some();
    let walked = image.digest.map(|(zxid, _)| zxid);
    let committed = walked.unwrap_or_default().max(server.tree.newest_write());
    let snapshot_if_due = |server: &mut NewServer| {
        let is_due = is_member && server.tree.last_applied() >= committed && !server.tree.is_partial();
        if is_due { server.ensure_snapshot() } else { Ok(()) }
    };

    let mut has_later_write = false;
    log::replay(&source.logs, &mut progress, warn, |entry| {
        has_later_write |= !matches!(entry.txn, Txn::Error(_));
        if server.tree.is_fuzzy() && entry.header.zxid >= committed {
            server.tree.set_fuzzy(false);
        }

        snapshot_if_due(&mut server)?;
        let applied = server.apply(entry)?;
        if let Some(beginning) = &mut beginning {
            beginning.add(&entry.txn, &applied);
        }
        Ok(())
    })?;

    // The snapshot's own digest only shows that it was converted correctly, because a diverged server also writes one.
    if !has_later_write {
        progress.digest = log::digest_at(&source.logs, start).or(progress.digest);
    }

    if beginning.as_ref().is_some_and(|beginning| beginning.is_missing(&server.tree, &progress)) {
        return Err(ImportError::NoBeginning { dir: source.path.clone() });
    }
    if let Some((newest, path)) = source.snapshots.first()
        && is_before(progress.last, *newest)
    {
        return Err(ConversionError::Failed(format!(
            "{} is corrupt, and without it the data ends with transaction {} instead of {newest}. Nothing was \
             imported: import the data of another member",
            path.display(),
            progress.last
        ))
        .into());
    }

    let has_usable_snapshot = !snapshots.is_empty() && !server.tree.is_partial();
    let incomplete =
        |why| ImportError::Incomplete { dir: source.path.clone(), why, snapshot: has_usable_snapshot.then_some(start) };
    check(&server.tree, &progress, walked).map_err(incomplete)?;
    let mut evidence = match compare_digests(&server.tree, &progress) {
        Ok(evidence) => evidence,
        Err(why) if progress.gap.is_some() => return Ok(Attempt::Unverified(incomplete(why))),
        // The snapshot is as doubtful as the tree, so an import of it alone is no remedy.
        Err(why) => {
            let why = format!(
                "{why}. If clients send creates with the container flag, let ZooKeeper log one write while it is \
                 otherwise idle, and try again"
            );
            return Ok(Attempt::Unverified(ImportError::Incomplete { dir: source.path.clone(), why, snapshot: None }));
        }
    };

    if beginning.is_some() {
        evidence = format!("there was no snapshot, and the log is complete from its beginning; {evidence}");
    }
    Ok(Attempt::Imported(Box::new(finish(server, source, warn)?), evidence))
}

/// Gives the new server the epochs and the id of the old one.
fn finish(server: NewServer, source: &Directory, warn: &mut dyn FnMut(&str)) -> Result<Tree, ConversionError> {
    let last = server.tree.last_applied();
    let epochs = source.epochs.of(last);
    if let Some(EpochPair { current, .. }) = epochs
        && current < last.epoch()
    {
        warn(&format!(
            "{}: currentEpoch is {current}, but the log has transactions of epoch {}. ZooKeeper refuses to start in \
             this state: the server stopped before it had finished synchronizing with its leader. Another member may \
             have more recent data",
            source.path.display(),
            last.epoch()
        ));
    }
    server.finish(epochs, source.id.as_deref())
}

/// Reads the newest snapshot that is whole. Also returns the transaction in its name.
fn newest(
    dir: &Path,
    snapshots: &[(Zxid, PathBuf)],
    warn: &mut dyn FnMut(&str),
    read: impl Fn(&Path, Zxid) -> Result<Image, StorageError>,
) -> Result<(Zxid, Image), ConversionError> {
    let mut corruption = None;
    for (start, path) in snapshots {
        match read(path, *start) {
            Ok(image) => return Ok((*start, image)),
            Err(error @ StorageError::Corrupt { .. }) => {
                warn(&format!("{} is corrupt; trying the previous snapshot", path.display()));
                corruption.get_or_insert(apache::failure(error));
            }
            Err(error) => return Err(error.into()),
        }
    }

    let no_snapshot = || ConversionError::Usage(format!("{}: there is no snapshot here", dir.display()));
    Err(corruption.unwrap_or_else(no_snapshot))
}

/// Shows whether a log without a snapshot begins with the first transaction of its server. Then each transaction finds
/// the nodes that it changes, and the root has had no other children.
#[derive(Debug, Default)]
struct Beginning {
    children_of_root: i64,
    has_missed: bool,
}

impl Beginning {
    /// Adds the next transaction, and what it did to the tree.
    fn add(&mut self, txn: &Txn<'_>, applied: &Applied) {
        let did_nothing = match applied {
            Applied::Multi(parts) => parts.contains(&Applied::Nothing),
            applied => *applied == Applied::Nothing,
        };
        // A refused request does nothing anywhere.
        let is_refused = match txn {
            Txn::Multi(parts) => parts.failed(),
            txn => matches!(txn, Txn::Error(_)),
        };
        self.has_missed |= did_nothing && !is_refused;

        match txn {
            Txn::Multi(_) if is_refused => {}
            Txn::Multi(parts) => self.children_of_root += parts.iter().filter(is_below_root).count() as i64,
            txn => self.children_of_root += i64::from(is_below_root(txn)),
        }
    }

    /// Returns true if the server had transactions before the log.
    fn is_missing(&self, tree: &Tree, progress: &Progress) -> bool {
        if progress.digest == Some(tree.digest()) {
            return false;
        }

        let children_of_root = i64::from(tree.persisted(NodeId::ROOT).created);
        match progress.gap {
            Some((last, _)) => last == Zxid::ZERO,
            None => self.has_missed || self.children_of_root != children_of_root,
        }
    }
}

/// Returns true for a transaction that creates a child of the root.
fn is_below_root(txn: &Txn<'_>) -> bool {
    match txn {
        Txn::Create(create) | Txn::Create2(create) | Txn::CreateContainer(create) | Txn::CreateTtl(create, _) => {
            create.path.rfind('/') == Some(0)
        }
        _ => false,
    }
}

/// Checks that the log has completed the tree. `walked` is the last transaction that the snapshot may hold parts
/// of, if the snapshot says so.
fn check(tree: &Tree, progress: &Progress, walked: Option<Zxid>) -> Result<(), String> {
    let newest = walked.unwrap_or_default().max(tree.newest_write());
    let last = progress.last;
    if newest > last {
        return Err(format!(
            "the snapshot holds parts of transactions up to {newest}, but the log ends with {last}; is this the whole log?"
        ));
    }
    tree.check_whole().map_err(|why| why.to_string())?;

    match (progress.digest, progress.gap) {
        (None, Some((last, next))) => Err(format!("the log has nothing between transactions {last} and {next}")),
        // With the right digest, nothing can be missing: some servers skip numbers.
        _ => Ok(()),
    }
}

/// Returns the evidence that the tree is right. An imported tree has a skew only after it has agreed with a
/// digest in the log.
fn compare_digests(tree: &Tree, progress: &Progress) -> Result<String, String> {
    let here = tree.digest();
    let digest = match progress.digest {
        None => return Ok("ZooKeeper computed no digest to compare with".to_owned()),
        Some(digest) if digest == here => return Ok(alone::same_digest(digest)),
        Some(digest) => digest,
    };

    if tree.skew().is_some_and(|skew| skew.is_proven() || progress.gap.is_none()) {
        return Ok(
            "the tree has had the digests in the log, up to a create whose flags do not match its opcode, after \
                   which ZooKeeper's are wrong"
                .to_owned(),
        );
    }

    let describe = |(last, next)| format!("; the log has nothing between {last} and {next}");
    let gap = progress.gap.map(describe).unwrap_or_default();
    Err(format!(
        "after transaction {} the tree has the digest {here}, but ZooKeeper's had {digest}{gap}",
        progress.last
    ))
}
