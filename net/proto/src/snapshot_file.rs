//! The frame of Apache's snapshot files. Between a header and a *seal* stand the same sessions, access control lists
//! and nodes that a leader sends ([`crate::peer::snapshot`]). A seal is a checksum over everything before it.
//!
//! After that, 3.6 and later write the digest of the tree, and 3.9 also writes the last zxid, each with another seal.
//! Readers accept files that lack these parts.
//!
//! **Not here**: files, and the nodes.

use crate::ids::{TreeDigest, Zxid};
use crate::jute::put_string;
use simd_adler32::Adler32;

/// Magic, version 2, and -1 for the id of the database.
pub const HEADER: [u8; 16] = *b"ZKSN\0\0\0\x02\xff\xff\xff\xff\xff\xff\xff\xff";
/// Size of a seal in bytes: the checksum and the path `/`.
pub const SEAL: usize = 13;
/// The only version of the digest that can be compared.
pub const DIGEST_VERSION: i32 = 2;

/// The checksum of a file so far.
#[derive(Clone, Default)]
pub struct FileSum(Adler32);

impl FileSum {
    /// Adds the next bytes of the file. Seals are part of it, too.
    pub fn add(&mut self, bytes: &[u8]) {
        self.0.write(bytes);
    }

    /// The seal over everything so far.
    pub fn seal(&self) -> Vec<u8> {
        let mut seal = u64::from(self.0.finish()).to_be_bytes().to_vec();
        put_string(&mut seal, "/");
        seal
    }

    /// Everything after the end of the nodes. `digest` is that of the tree after transaction `last`.
    pub fn end(mut self, last: Zxid, digest: TreeDigest) -> Vec<u8> {
        let zxid = last.0.to_be_bytes();
        let digest = [&zxid[..], &DIGEST_VERSION.to_be_bytes(), &digest.0.to_be_bytes()].concat();

        let mut end = self.seal();
        self.add(&end);
        for part in [&digest[..], &zxid] {
            self.add(part);
            end.extend(part);
            let seal = self.seal();
            self.add(&seal);
            end.extend(seal);
        }
        end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected bytes are the end of a file that Apache's 3.9.5 wrote, from the end of the nodes on.
    #[test]
    fn the_end_of_a_file_is_apaches() {
        let file: &[u8] = include_bytes!("../tests/golden/snapshot-3.9.5");
        let end = 3 * SEAL + 20 + 8;
        let (nodes, expected) = file.split_at(file.len() - end);
        assert!(file.starts_with(&HEADER));
        let mut sum = FileSum::default();
        sum.add(nodes);
        assert_eq!(sum.end(Zxid::ZERO, TreeDigest::default()), expected);
    }
}
