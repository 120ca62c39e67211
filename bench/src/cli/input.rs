//! Reads the JSON files that commands take as input.
//!
//! **Invariant**: an error is one line that names the file.

use corral_server::config::text;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// A larger file is not a report.
const BYTES_MAX: u64 = 256 << 20;

/// Reads a file with `parse`, whose error continues a sentence that begins with the name of the file.
pub(crate) fn read_as<T>(file: &Path, parse: impl FnOnce(&[u8]) -> Result<T, String>) -> Result<T, String> {
    let mut bytes = Vec::new();
    File::open(file)
        .and_then(|open| open.take(BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(format!("{} is too large for a report", file.display()));
    }
    parse(&bytes).map_err(|why| format!("{} {why}", file.display()))
}

/// Parses JSON of any kind. The error continues a sentence that begins with the name of the file.
pub(crate) fn parse_json(bytes: &[u8]) -> Result<Value, String> {
    serde_json::from_str(&text::decode(bytes)).map_err(|error| {
        if !error.is_eof() {
            format!("is not a JSON report: {error}")
        } else if bytes.is_empty() {
            "is empty: its run has not finished".to_owned()
        } else {
            format!("is truncated: it ends at line {}", error.line())
        }
    })
}

pub(crate) fn typed<T: DeserializeOwned>(json: &Value) -> Result<T, String> {
    T::deserialize(json).map_err(|error| format!("is not a complete report: {error}"))
}
