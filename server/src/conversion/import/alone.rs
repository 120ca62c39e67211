//! Imports a snapshot without the log after it.
//!
//! Apache's snapshots are fuzzy: they are taken while clients write, and only the log makes them consistent. Without
//! it, a snapshot may hold parts of later transactions. There are two ways to check this ([`Consistency`]):
//!
//! - The digest at the end of the file is that of the server's tree. If the loaded tree has the same digest, it is
//!   exact. Versions 3.4 and 3.5 write no digest.
//! - Each node records the zxids that changed it, and the file name has the zxid at which the snapshot began.
//!
//! Even an exact snapshot lacks the server's later writes. A directory therefore needs its log, unless
//! `corral-tool export` wrote it, or the user accepts the loss with `--without-log`.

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

/// Whether a snapshot is consistent without its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Consistency {
    /// It is the state after its last transaction.
    Exact(TreeDigest),
    /// Nothing speaks against that, and nothing proves it.
    Unproved,
    /// Clients wrote while it was taken.
    Partial,
}

impl Consistency {
    fn of(image: &Image, named: Option<Zxid>) -> Consistency {
        match image.digest {
            Some((_, digest)) if digest == image.tree.digest() => Consistency::Exact(digest),
            // A server that does not know its digest writes zeros.
            Some((zxid, _)) if zxid > Zxid::ZERO => Consistency::Partial,
            _ if named.is_some_and(|named| image.tree.last_applied() > named) => Consistency::Partial,
            _ => Consistency::Unproved,
        }
    }

    /// What shows that the tree is right, or wrong.
    fn evidence(self) -> String {
        match self {
            Consistency::Exact(digest) => same_digest(digest),
            Consistency::Unproved => {
                "ZooKeeper computed no digest, so it is unknown whether clients wrote while the snapshot was taken"
                    .to_owned()
            }
            Consistency::Partial => {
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

/// Imports a single snapshot. Also returns the evidence for its consistency.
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

    let consistency = Consistency::of(&image, named);
    if consistency == Consistency::Partial && !source.without_log {
        let why = consistency.evidence();
        let remedy = "import the server's dataDir with its log, or add --without-log if the log is lost";
        return Err(ConversionError::Failed(format!("{}: {why}; {remedy}", from.display())));
    }

    let tree = start(to, image)?.finish(None, None)?;
    Ok((tree, consistency.evidence()))
}

/// Imports the newest whole snapshot of a directory. Also returns the evidence for its consistency.
pub(super) fn import_newest(
    source: &Directory,
    without_log: bool,
    to: Target<'_>,
    warn: &mut dyn FnMut(&str),
) -> Result<(Tree, String), ConversionError> {
    let is_complete = snapshot::is_exported(source)?;
    if !is_complete
        && !without_log
        && let Some((named, _)) = source.snapshots.first()
    {
        return Err(ConversionError::Usage(format!(
            "{}: there are snapshots but no log; specify the server's dataLogDir with --log-dir, and check that its \
             disk is mounted. If the log is lost or empty, --without-log imports the newest snapshot, without the \
             writes after {named}",
            source.path.display()
        )));
    }

    let (named, image) =
        newest(&source.path, &source.snapshots, warn, |path, start| snapshot::read_alone(path, Some(start)))?;
    let mut evidence = Consistency::of(&image, Some(named)).evidence();
    if !is_complete {
        evidence = format!("later writes are lost with the log; {evidence}");
    }

    let tree = finish(start(to, image)?, source, warn)?;
    Ok((tree, evidence))
}

fn start(to: Target<'_>, image: Image) -> Result<NewServer, ConversionError> {
    let refuse = |why| {
        ConversionError::Failed(format!(
            "{why}. Nothing was imported: import another snapshot, or this one with its log"
        ))
    };
    image.tree.check_whole().map_err(|why| refuse(why.to_string()))?;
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
