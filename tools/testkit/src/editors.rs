//! The same text as people's editors save it.
//!
//! **Not here**: what must come of it. Whoever reads a file has a test for that: the same result, or one line that
//! names the cause.

/// All line ends, in plain UTF-8 and in each encoding with a byte order mark, also with blank lines around the text.
pub fn saved(text: &str) -> Vec<Vec<u8>> {
    let spaced = format!("\n\n{text}\n \n\n");
    let ends = [text, &spaced].into_iter().flat_map(|text| ["\n", "\r\n", "\r"].map(|end| text.replace('\n', end)));

    let encode = |text: String| {
        let units = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        let little = units(u16::to_le_bytes);
        let big = units(u16::to_be_bytes);
        [
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [b"\xff\xfe", &little[..]].concat(),
            [b"\xfe\xff", &big[..]].concat(),
            text.into_bytes(),
        ]
    };
    ends.flat_map(encode).collect()
}
