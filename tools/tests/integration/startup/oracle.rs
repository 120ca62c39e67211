//! Decides whether the remaining files prove that a write is lost.
//!
//! **Invariant**: it uses no code of the server. It knows where each file came from, and reads only names and text.

use super::base::{Base, Write};
use super::host::{between, hex};
use super::image::{Image, find, name};
use std::path::Path;

/// Judges a server that has started on `image` without the writes `lost`. The error is the proof that it has missed.
pub(super) fn excuse(base: &Base, image: &Image, lost: &[&Write], last_zxid: i64) -> Result<(), String> {
    let is_in = |source: &Image, path: &Path| image.file(path).is_some() && source.file(path) == image.file(path);
    let is_own = |path: &Path| [&base.current, &base.recent, &base.old].iter().any(|own| is_in(own, path));
    let is_foreign = |path: &Path| is_in(&base.other, path);

    let mark = Path::new("data/corral-log-end");
    if is_own(mark) {
        let text = str::from_utf8(image.file(mark).unwrap()).unwrap();
        if hex(between(text, "logged=", "\n").unwrap()) > last_zxid {
            return Err("the high-water mark is later".to_owned());
        }
    }

    for (path, _) in image.files("snapshot-") {
        if !is_foreign(path) && snapshot_zxid(path) > Some(last_zxid) {
            return Err(format!("{} is later", path.display()));
        }
    }

    let log = base.host.log_volume().join("corral-log");
    let has_own_identity = is_own(mark) || image.files("corral-identity").any(|(path, _)| is_own(path));
    if has_own_identity && is_foreign(Path::new("data/corral-snapshots/corral-identity")) {
        return Err("the snapshots have another server's identity".to_owned());
    }
    if has_own_identity && is_foreign(&log.join("corral-identity")) {
        return Err("the log has another server's identity".to_owned());
    }

    for (path, bytes) in image.files("log-") {
        if lost.iter().any(|write| find(bytes, &write.name).is_some()) {
            return Err(format!("{} holds a lost write", path.display()));
        }
    }

    // Snapshots without an identity are how an operator seeds a new server.
    if is_own(Path::new("data/corral-identity"))
        && image.files("log-").next().is_none()
        && (image.files("snapshot-").next().is_some() || !image.0.contains_key(&log))
    {
        return Err("the server's log is missing".to_owned());
    }

    let has_later_epoch =
        image.files("epochs").any(|(path, bytes)| is_own(path) && epoch_start(bytes) > Some(last_zxid));
    if has_later_epoch {
        return Err("the member's last epoch began later".to_owned());
    }
    Ok(())
}

/// The last transaction before the newest epoch in an epochs file.
fn epoch_start(file: &[u8]) -> Option<i64> {
    let lineage = between(str::from_utf8(file).ok()?, "lineage=", "\n")?;
    Some(hex(lineage.rsplit_once(':')?.1))
}

fn snapshot_zxid(path: &Path) -> Option<i64> {
    i64::from_str_radix(name(path).strip_prefix("snapshot-")?, 16).ok()
}
