//! Starts the server for a run that is not given one.
//!
//! This is the only place where the load generator starts a server. After that it talks to the server over
//! the wire, as to any other.

use crate::host::placement;
use crate::host::volume::{SEGMENT_BYTES, Volume};
use corral_server::process::embedded::{Embedded, EmbeddedOptions};
use std::path::Path;

/// The smallest segment that is chosen for a volume with little free space.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// The current segment, the preallocated one, and one for the first rollover.
const SEGMENTS_MIN: u64 = 3;

/// Starts a server on a free loopback port, with its data in `dir`. `settings` (`key=value`) override its
/// defaults. It tries the disk first, as a new server does.
///
/// On a `volume` with little free space, the default size of a log segment is reduced. Then a warning is returned, too.
pub(crate) fn start(
    dir: &Path,
    settings: &[String],

    volume: Option<&Volume>,
) -> Result<(Embedded, Option<String>), String> {
    let given_kib =
        settings.iter().rev().find_map(|setting| setting.strip_prefix("preAllocSize=")?.parse::<u64>().ok());
    let fitting = volume.map_or(SEGMENT_BYTES, |volume| (volume.step_bytes() >> 20 << 20).max(SEGMENT_BYTES_MIN));
    let segment = given_kib.map_or(fitting, |kib| kib.saturating_mul(1 << 10));
    if let Some(volume) = volume {
        volume.admit(segment.saturating_mul(SEGMENTS_MIN))?;
    }

    let mut all_settings = vec!["log.measure=true".to_owned()];
    let is_reduced = given_kib.is_none() && segment < SEGMENT_BYTES;
    if is_reduced {
        all_settings.push(format!("preAllocSize={}", segment >> 10));
    }
    all_settings.extend_from_slice(settings);

    let options = EmbeddedOptions { dir: dir.to_owned(), settings: all_settings };
    let server = placement::near_log(dir, &options.settings, || Embedded::start(&options))
        .map_err(|why| format!("the embedded server did not start: {why}"))?;

    let warning = is_reduced.then(|| {
        format!(
            "the volume has little free space, so log segments have {} MiB instead of {}, and roll over more often",
            segment >> 20,
            SEGMENT_BYTES >> 20
        )
    });
    Ok((server, warning))
}
