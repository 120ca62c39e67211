//! The little DER that certificates and key stores need beside the libraries: splitting elements and building
//! them.
//!
//! **Invariant**: [`split`] accepts any bytes. It returns `None` for what is cut off or not DER.
//!
//! **Not here**: what the elements mean.

pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const SEQUENCE: u8 = 0x30;
/// `[0]` and `[1]` around other elements.
pub(super) const TAGGED: [u8; 2] = [0xa0, 0xa1];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Element<'a> {
    pub(super) tag: u8,
    pub(super) content: &'a [u8],
    /// Tag, length and content.
    pub(super) whole: &'a [u8],
}

/// Splits the first element off. Returns it and the bytes after it.
pub(super) fn split(bytes: &[u8]) -> Option<(Element<'_>, &[u8])> {
    let (&tag, rest) = bytes.split_first()?;
    // Tags of several bytes do not occur in certificates and keys.
    if tag & 0x1f == 0x1f {
        return None;
    }

    let (&first, rest) = rest.split_first()?;
    let (len, rest) = match first {
        0..=0x7f => (usize::from(first), rest),
        0x81..=0x84 => {
            let (digits, rest) = rest.split_at_checked(usize::from(first - 0x80))?;
            (digits.iter().fold(0, |len, digit| len << 8 | usize::from(*digit)), rest)
        }
        _ => return None,
    };

    let (content, rest) = rest.split_at_checked(len)?;
    Some((Element { tag, content, whole: &bytes[..bytes.len() - rest.len()] }, rest))
}

/// Splits all bytes into elements.
pub(super) fn elements(mut bytes: &[u8]) -> Option<Vec<Element<'_>>> {
    let mut elements = Vec::new();
    while !bytes.is_empty() {
        let (element, rest) = split(bytes)?;
        elements.push(element);
        bytes = rest;
    }
    Some(elements)
}

/// Splits the content of the SEQUENCE that `bytes` start with.
pub(super) fn sequence(bytes: &[u8]) -> Option<Vec<Element<'_>>> {
    let (element, _) = split(bytes)?;
    if element.tag != SEQUENCE {
        return None;
    }
    elements(element.content)
}

pub(super) fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let len = parts.iter().map(|part| part.len()).sum::<usize>();
    let mut bytes = vec![tag];
    if len < 0x80 {
        bytes.push(len as u8);
    } else {
        let digits = len.to_be_bytes();
        let digits = &digits[digits.iter().take_while(|digit| **digit == 0).count()..];
        bytes.push(0x80 | digits.len() as u8);
        bytes.extend_from_slice(digits);
    }

    for part in parts {
        bytes.extend_from_slice(part);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_are_built_and_split() {
        for len in [0, 1, 127, 128, 255, 256, 70_000] {
            let content = vec![7; len];
            let built = element(OCTET_STRING, &[&content[..len / 2], &content[len / 2..]]);
            let followed = [&built[..], b"after"].concat();
            let (element, rest) = split(&followed).unwrap();
            assert_eq!((element.tag, element.content, element.whole), (OCTET_STRING, &content[..], &built[..]));
            assert_eq!(rest, b"after");
        }
        assert_eq!(element(SEQUENCE, &[b"ab"]), b"\x30\x02ab");
        assert_eq!(element(SEQUENCE, &[&[1; 200]])[..3], [0x30, 0x81, 200]);
    }

    #[test]
    fn what_is_cut_off_or_no_der_is_nothing() {
        let whole = element(SEQUENCE, &[&element(OCTET_STRING, &[&[1; 300]]), &element(2, &[&[5]])]);
        assert_eq!(sequence(&whole).unwrap().len(), 2);
        for end in 0..whole.len() {
            assert_eq!(sequence(&whole[..end]), None, "{end}");
        }
        for bytes in
            [&b"\x30\x80\0\0"[..], b"\x30\xff", b"\x1f\x01\0", b"\x30\x85\0\0\0\0\0", b"\x30\x84\xff\xff\xff\xff"]
        {
            assert_eq!(split(bytes), None, "{bytes:?}");
        }
        assert_eq!(sequence(b"\x04\x00"), None);
    }
}
