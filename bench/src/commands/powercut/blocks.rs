//! The blocks that a run writes. Each says of which run and which write it is, and a checksum covers all of it.
//!
//! **Invariant**: no sector of a block is the same as in another write, so a part of an older write never passes for a
//! newer one.
//!
//! **Not here**: where a block is ([`super::run_dir`]).

use super::progress::RunId;
use corral_measure::random;

const MAGIC: [u8; 8] = *b"CorralPb";
/// Magic, run and write. The checksum follows.
const HEAD: usize = 24;
const FILLER: usize = HEAD + 4;

/// What is in the place of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// The whole block of this write.
    Write(u64),
    /// Zeros, as before the run.
    Nothing,
    /// A part of a block, or something else.
    Torn,
}

pub(super) fn fill(block: &mut [u8], run: RunId, write: u64) {
    block[..8].copy_from_slice(&MAGIC);
    block[8..16].copy_from_slice(&run.0.to_be_bytes());
    block[16..HEAD].copy_from_slice(&write.to_be_bytes());
    // Random data: some disks do not store zeros, and some compress.
    random::fill(&mut block[FILLER..], run.0 ^ write.rotate_left(32));
    let checksum = checksum(block);
    block[HEAD..FILLER].copy_from_slice(&checksum.to_be_bytes());
}

pub(super) fn read(block: &[u8], run: RunId) -> Found {
    if block.iter().all(|byte| *byte == 0) {
        return Found::Nothing;
    }
    let is_whole = block[..8] == MAGIC
        && block[8..16] == run.0.to_be_bytes()
        && block[HEAD..FILLER] == checksum(block).to_be_bytes();
    match block[16..HEAD].try_into() {
        Ok(write) if is_whole => Found::Write(u64::from_be_bytes(write)),
        _ => Found::Torn,
    }
}

fn checksum(block: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&block[..HEAD]), &block[FILLER..])
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: usize = 4096;

    #[test]
    fn a_block_is_recognized_only_as_a_whole() {
        let run = RunId(7);
        let block = |write| {
            let mut block = vec![0; BLOCK];
            fill(&mut block, run, write);
            block
        };
        let old = block(1);
        let new = block(2);
        assert_eq!(
            [read(&old, run), read(&new, run), read(&vec![0; BLOCK], run)],
            [Found::Write(1), Found::Write(2), Found::Nothing]
        );
        assert_eq!(read(&new, RunId(8)), Found::Torn, "a block of another run");
        for sector in 0..BLOCK / 512 {
            let mut mixed = new.clone();
            let part = sector * 512..(sector + 1) * 512;
            mixed[part.clone()].copy_from_slice(&old[part]);
            assert_eq!(read(&mixed, run), Found::Torn, "sector {sector} is old");
        }
    }
}
