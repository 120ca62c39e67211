//! Imports a snapshot without the log after it.
//!
//! Apache's snapshots are fuzzy: they are taken while clients write, and only the log makes them consistent. Without it, a
//! snapshot may hold parts of later transactions. There are two ways to check this ([`Worth`]):
//!
//! - The digest at the end of the file is that of the server's tree. If the loaded tree has the same digest, it is exact.
//!   Versions 3.4 and 3.5 write no digest.
//! - Each node records the zxids that changed it, and the file name has the zxid at which the snapshot began.
//!
//! Even an exact snapshot lacks the server's later writes. A directory therefore needs its log, unless `corral-tool export`
//! wrote it, or the user accepts the loss with `--without-log`.

use super::{Source, Target, finish, newest};
use crate::conversion::apache;
use crate::conversion::apache::directory::{Directory, snapshot_zxid};
use crate::conversion::apache::snapshot::{self, Image};
use crate::conversion::error::ConversionError;
use crate::conversion::new_dir::NewServer;
use corral_engine::{StorageError, Tree};
use corral_proto::{TreeDigest, Zxid};
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// What a snapshot is worth without its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Worth {
    /// It is the state after its last transaction.
    Exact(TreeDigest),
    /// Nothing speaks against that, and nothing proves it.
    Unproved,
    /// Clients wrote while it was taken.
    Partial,
}

impl Worth {
    fn of(image: &Image, named: Option<Zxid>) -> Worth {
        match image.digest {
            Some((_, digest)) if digest == image.tree.digest() => Worth::Exact(digest),
            // A server that does not know its digest writes zeros.
            Some((zxid, _)) if zxid > Zxid::ZERO => Worth::Partial,
            _ if named.is_some_and(|named| image.tree.last_applied() > named) => Worth::Partial,
            _ => Worth::Unproved,
        }
    }

    /// What shows that the tree is right, or wrong.
    fn words(self) -> String {
        match self {
            Worth::Exact(digest) => same_digest(digest),
            Worth::Unproved => {
                "ZooKeeper computed no digest, so it is unknown whether clients wrote while the snapshot was taken"
                    .to_owned()
            }
            Worth::Partial => {
                "clients wrote while the snapshot was taken, so it contains only parts of the latest transactions"
                    .to_owned()
            }
        }
    }
}

/// Says that the new tree is the old one.
pub(super) fn same_digest(digest: TreeDigest) -> String {
    format!("the tree has the digest that the server computed ({digest})")
}

/// Imports a single snapshot. Also returns what it is worth.
pub(super) fn import_file(source: Source<'_>, to: Target<'_>) -> Result<(Tree, String), ConversionError> {
    let from = source.path;
    let refuse = |why: &str| Err(ConversionError::Usage(format!("{}: {why}", from.display())));
    if source.log.is_some() {
        return refuse(
            "this is a single snapshot, which needs no log; specify the server's dataDir to import its log, too",
        );
    }
    if is_log(from)? {
        return refuse("this is a transaction log; specify the directory that contains it");
    }
    let named = from.file_name().and_then(|name| snapshot_zxid(name.to_str()?));
    let image = snapshot::read_alone(from, named).map_err(apache::failure)?;
    let records_last_zxid = image.digest.is_some_and(|(zxid, _)| zxid > Zxid::ZERO);
    if named.is_none() && !records_last_zxid && image.tree.last_applied() > Zxid::ZERO {
        return refuse(
            "the snapshot's last zxid cannot be determined from its contents or its name; name it snapshot.N, where \
             N is that zxid in hexadecimal",
        );
    }
    let worth = Worth::of(&image, named);
    if worth == Worth::Partial && !source.without_log {
        let why = worth.words();
        let remedy = "import the server's dataDir with its log, or add --without-log if the log is lost";
        return Err(ConversionError::Failed(format!("{}: {why}; {remedy}", from.display())));
    }
    Ok((start(to, image)?.finish(None, None)?, worth.words()))
}

/// Imports the newest whole snapshot of a directory. Also returns what it is worth.
pub(super) fn import_newest(
    source: &Directory,
    without_log: bool,
    to: Target<'_>,
    notes: &mut dyn FnMut(&str),
) -> Result<(Tree, String), ConversionError> {
    let is_complete = snapshot::is_exported(source)?;
    if let Some((named, _)) = source.snapshots.first().filter(|_| !is_complete && !without_log) {
        return Err(ConversionError::Usage(format!(
            "{}: there are snapshots but no log; specify the server's dataLogDir with --log-dir. If the log is lost, \
             --without-log imports the newest snapshot, without the writes after {named}",
            source.path.display()
        )));
    }
    let (named, image) = newest(source, notes, |path, start| snapshot::read_alone(path, Some(start)))?;
    let words = Worth::of(&image, Some(named)).words();
    let tree = finish(start(to, image)?, source, notes)?;
    Ok((tree, if is_complete { words } else { format!("later writes are lost with the log; {words}") }))
}

fn start(to: Target<'_>, image: Image) -> Result<NewServer, ConversionError> {
    let refuse = |why| {
        ConversionError::Failed(format!(
            "{why}. Nothing was imported: import another snapshot, or this one with its log"
        ))
    };
    image.tree.is_whole().map_err(refuse)?;
    let mut server = to.create(image.tree)?;
    server.open_missing_sessions()?;
    Ok(server)
}

/// Returns true for a transaction log of Apache's servers.
fn is_log(path: &Path) -> Result<bool, StorageError> {
    let mut magic = Vec::new();
    let read = File::open(path).and_then(|file| file.take(4).read_to_end(&mut magic));
    read.map_err(StorageError::io("read", path))?;
    Ok(magic == b"ZKLG")
}
