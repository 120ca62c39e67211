//! Settings of a transaction log.

use crate::disk::WriteMode;
use crate::disk::files::Files;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Debug)]
pub struct LogOptions {
    pub files: Arc<dyn Files>,
    pub dir: PathBuf,
    pub mode: WriteMode,
    /// Size of a segment in bytes (`preAllocSize`).
    pub segment_bytes: u64,
    /// Upper bound for writes in flight (`log.pipelineDepth`).
    pub pipeline_depth: usize,
    /// How long an open batch waits for more transactions (`log.groupCommitDelayUs`).
    pub group_commit_delay: Duration,
}
