//! Why the log cannot be written in the configured I/O mode.

use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum ModeError {
    #[error("log.io={io} needs {feature}; use log.io=pwrite")]
    MissingFeature { io: String, feature: String },
    #[error("cannot determine whether O_DIRECT works in {}: {source}", dir.display())]
    ProbeFailed { dir: PathBuf, source: io::Error },
    #[error("log.blockBytes={block_bytes} is too small: direct I/O needs {needed} B here")]
    BlockTooSmall { block_bytes: usize, needed: u64 },
    #[error("direct writes of {block_bytes} B are rejected in {}; use log.blockBytes=auto", dir.display())]
    BlockRejected { block_bytes: usize, dir: PathBuf },
}
