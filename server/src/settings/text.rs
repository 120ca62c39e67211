//! Decodes text files: handles byte order marks, UTF-16, and the line endings of any operating system.
//!
//! **Not here**: what the text means.

use std::io;
use std::path::Path;

/// The text of a file. Lines end with `\n`, whatever ended them in the file. A byte order mark is left out. Bytes that
/// are no text become [`char::REPLACEMENT_CHARACTER`].
pub fn decode(bytes: &[u8]) -> String {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf_16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf_16(rest, u16::from_be_bytes),
        // Without a mark, the zeros of ordinary letters show it.
        [1..=0xff, 0, ..] => utf_16(bytes, u16::from_le_bytes),
        [0, 1..=0xff, ..] => utf_16(bytes, u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes)).into_owned(),
    };
    if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text }
}

fn utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let (pairs, _) = bytes.as_chunks::<2>();
    char::decode_utf16(pairs.iter().map(|pair| unit(*pair)))
        .map(|decoded| decoded.unwrap_or(char::REPLACEMENT_CHARACTER))
        .collect()
}

/// Reads a file with [`decode`].
///
/// # Errors
/// Those of the system, and a line that is no text.
pub fn read(path: &Path) -> io::Result<String> {
    let text = decode(&std::fs::read(path)?);
    match text.lines().position(|line| line.contains(char::REPLACEMENT_CHARACTER)) {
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
        assert_eq!(all.len(), 36);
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
        std::fs::write(&path, b"\xff\xfea\0\r\0\n\0").unwrap();
        assert_eq!(read(&path).unwrap(), "a\n");
    }
}
