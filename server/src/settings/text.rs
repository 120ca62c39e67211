//! Decodes text files: UTF-8, or the encoding that a byte order mark names.
//!
//! **Not here**: what the text means.

use std::io;
use std::path::Path;

/// The text of a file, without its byte order mark, and with `\n` for all that ends a line of a properties file. Bytes
/// that are no text become [`char::REPLACEMENT_CHARACTER`].
pub fn decode(bytes: &[u8]) -> String {
    let (text, ..) = encoding_rs::UTF_8.decode(bytes);
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// Reads a file with [`decode`]. Fails on a line that is no text.
pub fn read(path: &Path) -> io::Result<String> {
    let text = decode(&std::fs::read(path)?);
    match text.lines().position(|line| line.contains([char::REPLACEMENT_CHARACTER, '\0'])) {
        None => Ok(text),
        Some(line) => {
            let why = format!("line {} is not UTF-8: save the file as UTF-8", line + 1);
            Err(io::Error::new(io::ErrorKind::InvalidData, why))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_testkit::editors;

    #[test]
    fn all_editors_save_the_same_text() {
        let text = "# f\u{fc}r alle \u{1f980}\na=b\n\nc=d\n";
        let all = editors::saved(text);
        assert_eq!(all.len(), 24);
        for bytes in all.iter() {
            assert_eq!(decode(bytes).trim(), text.trim(), "{bytes:?}");
        }
        assert_eq!((decode(b""), decode(b"\xff\xfe"), decode(b"7")), (String::new(), String::new(), "7".to_owned()));
    }

    #[test]
    fn other_encodings_are_named_with_their_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        std::fs::write(&path, b"a\nf\xfcr\n").unwrap();
        assert_eq!(read(&path).unwrap_err().to_string(), "line 2 is not UTF-8: save the file as UTF-8");
        std::fs::write(&path, b"a\0\n\0").unwrap();
        assert_eq!(read(&path).unwrap_err().to_string(), "line 1 is not UTF-8: save the file as UTF-8");
        std::fs::write(&path, b"\xff\xfea\0\r\0\n\0").unwrap();
        assert_eq!(read(&path).unwrap(), "a\n");
    }
}
