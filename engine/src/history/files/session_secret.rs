//! The secret from which servers derive session passwords unless the operator has configured others.
//!
//! It has a file of its own, which no backup, export or snapshot contains.
//!
//! **Invariant**: only [`SessionSecret::encode`] reveals the secret.
//!
//! **Not here**: how the members agree on it (the replication protocol), and the passwords (the server).

use crate::disk::files::Files;
use crate::disk::metadata_file::MetadataFile;
use crate::error::StorageError;
use std::fmt;
use std::path::Path;

pub const FILE: &str = "corral-session-secret";

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct SessionSecret {
    pub key: u128,
    /// All members have it, so passwords are issued from it. Until then they are only accepted.
    pub is_active: bool,
}

impl SessionSecret {
    pub fn encode(&self) -> String {
        format!("{:032x} {}", self.key, u8::from(self.is_active))
    }

    pub fn parse(text: &str) -> Option<SessionSecret> {
        let (key, is_active) = text.split_once(' ')?;
        Some(SessionSecret { key: u128::from_str_radix(key, 16).ok()?, is_active: is_active == "1" })
    }

    /// Reads the secret in `data_dir`, if there is one.
    pub fn read(data_dir: &Path) -> Result<Option<SessionSecret>, StorageError> {
        MetadataFile::read(data_dir, FILE)?.map(|file| file.required("secret", SessionSecret::parse)).transpose()
    }

    pub fn write(&self, files: &dyn Files, data_dir: &Path) -> Result<(), StorageError> {
        MetadataFile::write(files, data_dir, FILE, &format!("secret={}\n", self.encode()))
    }
}

impl fmt::Debug for SessionSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionSecret").field("is_active", &self.is_active).finish_non_exhaustive()
    }
}
