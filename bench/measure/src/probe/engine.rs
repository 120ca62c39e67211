//! Measures the server's log by itself: appends one txn, writes it, waits until it is durable, then takes the
//! next. The difference to the floor is what the engine adds to the disk.
//!
//! **Not here**: the rest of a server; the disk alone ([`super::commits`]).

#![expect(clippy::disallowed_methods, reason = "latency is measured here")]

use super::error::ProbeError;
use super::sample::Sample;
use crate::statistics::histogram::histogram;
use corral_engine::disk::WriteMode;
use corral_engine::disk::device::Device;
use corral_engine::txnlog::{Log, LogOptions, recover};
use corral_proto::{SessionId, Txn, TxnEntry, TxnHeader, Xid, Zxid};
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

/// Data of a txn. With its headers it fits into one block, as the writes of the floor do.
const DATA: [u8; 100] = [7; 100];
const WARM_UP: i64 = 4;

/// Commits through a log in a new directory inside `parent` for about `time`, in this mode.
pub fn measure(parent: &Path, mode: &WriteMode, time: Duration, stop: &AtomicBool) -> Result<Sample, ProbeError> {
    let dir = parent.join("engine");
    fs::create_dir(&dir).map_err(|error| ProbeError::of("creating the directory", &error))?;
    let sample = commits(&dir, mode, time, stop);
    let removed = fs::remove_dir_all(&dir).map_err(|error| ProbeError::of("removing the directory", &error));

    let sample = sample?;
    removed?;
    Ok(sample)
}

fn commits(dir: &Path, mode: &WriteMode, time: Duration, stop: &AtomicBool) -> Result<Sample, ProbeError> {
    let recovered = recover(dir, |_| ())?;
    let options = LogOptions {
        files: corral_engine::disk::files::real(),
        dir: dir.to_owned(),
        mode: mode.clone(),
        segment_bytes: 8 << 20,
        pipeline_depth: 1,
        group_commit_delay: Duration::ZERO,
    };
    let device = Device::open(mode).map_err(|error| ProbeError::of_ring(&error))?;
    let (wake, ready) = channel();
    let wake = Arc::new(move || wake.send(()).unwrap_or(()));
    let mut log = Log::open(&options, device, &recovered, wake)?;

    let mut latencies = histogram();
    let mut spent = Duration::ZERO;
    let mut prepared = 0;
    for zxid in 1.. {
        // The log prepares one segment ahead, which would slow the commits down. A message says when one is ready.
        while prepared <= log.counters().segments {
            log.prepare_now();
            if ready.recv().is_err() {
                return Err(ProbeError::Refused("the thread that preallocates log segments has exited".into()));
            }
            log.submit(Duration::ZERO, |_| ())?;
            if let Some(shortage) = log.shortage() {
                return Err(ProbeError::of_log(&shortage.error));
            }
            prepared += 1;
        }

        let begin = Instant::now();
        let header = TxnHeader { session: SessionId(1), cxid: Xid(1), zxid: Zxid(zxid), time_ms: 0 };
        let txn = Txn::SetData { path: "/probe", data: Some(&DATA), version: 1 };
        log.group.append(&TxnEntry { header, txn, digest: None }, Duration::ZERO);
        log.flush_blocking(&ready)?;
        let latency = begin.elapsed();

        if zxid > WARM_UP {
            latencies.saturating_record(latency.as_nanos() as u64);
            spent += latency;
        }
        if spent >= time || stop.load(Relaxed) {
            break;
        }
    }
    Ok(Sample { latencies, seconds: spent.as_secs_f64(), cpu_us: 0.0 })
}
