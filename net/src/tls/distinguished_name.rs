//! The text of a certificate's subject, as Java writes it.
//!
//! ACLs contain this text, and the servers of an ensemble compare it byte by byte. So it has to be exactly
//! what a Java server writes (`X500Principal.getName()`), also where other tools write something else: the
//! parts in reverse order, keywords for nine attributes only, and more escapes than RFC 2253 requires.
//!
//! **Invariant**: `text` and [`is_valid`] accept any bytes and any text.

use super::der::{Element, elements};
use std::fmt::Write;
use std::iter::Peekable;
use std::str::Chars;

/// The attributes with a keyword. All others are written as an OID and the hexadecimal value.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The keywords that may be in an ACL, in any case.
const READ_KEYWORDS: [&str; 21] = [
    "CN",
    "C",
    "L",
    "S",
    "ST",
    "O",
    "OU",
    "T",
    "IP",
    "STREET",
    "DC",
    "DNQUALIFIER",
    "DNQ",
    "SURNAME",
    "GIVENNAME",
    "INITIALS",
    "GENERATION",
    "EMAIL",
    "EMAILADDRESS",
    "UID",
    "SERIALNUMBER",
];

/// The tags of the string types that are written as text: UTF8, Printable, T61, IA5, General and BMP.
const TEXTS: [u8; 6] = [12, 19, 20, 22, 27, 30];

/// Characters that are written with a backslash.
const ESCAPED: &str = ",=+<>#;\"\\";

/// Returns the text of a name. `name` is the content of its SEQUENCE. `None` if that is not a name.
pub(super) fn text(name: &[u8]) -> Option<String> {
    let mut text = String::new();
    for (index, part) in elements(name)?.iter().rev().enumerate() {
        if index > 0 {
            text.push(',');
        }
        for (index, attribute) in elements(part.content)?.iter().enumerate() {
            if index > 0 {
                text.push('+');
            }
            let (id, value) = split(attribute)?;
            put_attribute(&mut text, &id, &value);
        }
    }
    Some(text)
}

/// Appends an attribute as text if it has a keyword and a string type, and otherwise in hexadecimal.
fn put_attribute(text: &mut String, id: &str, value: &Element<'_>) {
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == id).map(|(_, keyword)| *keyword);
    text.push_str(keyword.unwrap_or(id));
    text.push('=');

    if keyword.is_some() && TEXTS.contains(&value.tag) {
        put_value(text, &String::from_utf8_lossy(value.content));
    } else {
        text.push('#');
        for byte in value.whole {
            write!(text, "{byte:02x}").expect("a string takes all");
        }
    }
}

/// Returns the last common name.
pub(super) fn common_name(name: &[u8]) -> Option<String> {
    let mut last = None;
    for part in elements(name)? {
        for attribute in elements(part.content)? {
            let (id, value) = split(&attribute)?;
            if id == "2.5.4.3" {
                last = Some(String::from_utf8_lossy(value.content).into_owned());
            }
        }
    }
    last
}

/// Returns the dotted OID and the value of an attribute.
fn split<'a>(attribute: &Element<'a>) -> Option<(String, Element<'a>)> {
    let [id, value]: [Element<'a>; 2] = elements(attribute.content)?.try_into().ok()?;
    Some((dotted(id.content)?, value))
}

/// Returns an OID as numbers with dots.
fn dotted(id: &[u8]) -> Option<String> {
    let mut numbers = Vec::new();
    let mut number = 0_u128;
    for byte in id {
        if number >> 121 != 0 {
            return None;
        }
        number = number << 7 | u128::from(byte & 0x7f);
        if byte & 0x80 == 0 {
            if numbers.is_empty() {
                // The first number in the encoding stands for two.
                let first = (number / 40).min(2);
                numbers.push(first.to_string());
                number -= 40 * first;
            }
            numbers.push(std::mem::take(&mut number).to_string());
        }
    }
    (id.last()? & 0x80 == 0).then(|| numbers.join("."))
}

fn put_value(text: &mut String, value: &str) {
    let is_blank = |c: char| matches!(c, ' ' | '\r');
    let start = value.len() - value.trim_start_matches(is_blank).len();
    let end = value.trim_end_matches(is_blank).len();

    for (offset, c) in value.char_indices() {
        if c == '\0' {
            text.push_str("\\00");
            continue;
        }
        if offset < start || offset >= end || ESCAPED.contains(c) {
            text.push('\\');
        }
        text.push(c);
    }
}

/// Returns true if a Java server reads the text as a name, which is what it requires of the id in an ACL.
pub fn is_valid(text: &str) -> bool {
    if text.is_empty() {
        return true;
    }

    let mut rest = text.chars().peekable();
    loop {
        if !skip_attribute(&mut rest) {
            return false;
        }
        match rest.next() {
            None => return true,
            Some(separator) => debug_assert!(ends(Some(&separator))),
        }
    }
}

fn ends(next: Option<&char>) -> bool {
    matches!(next, None | Some(',' | ';' | '+'))
}

fn is_space(c: &char) -> bool {
    matches!(c, ' ' | '\n')
}

/// Skips keyword and value, up to the next separator. Returns false if they are invalid.
fn skip_attribute(rest: &mut Peekable<Chars<'_>>) -> bool {
    let keyword: String = std::iter::from_fn(|| rest.next_if(|c| *c != '=')).collect();
    if rest.next().is_none() || !is_keyword(keyword.trim()) {
        return false;
    }

    skip_spaces(rest);
    match rest.peek() {
        Some('#') => skip_hex_value(rest),
        Some('"') => skip_quoted_value(rest),
        _ => skip_plain_value(rest),
    }
}

fn skip_spaces(rest: &mut Peekable<Chars<'_>>) {
    while rest.next_if(is_space).is_some() {}
}

fn skip_hex_value(rest: &mut Peekable<Chars<'_>>) -> bool {
    rest.next();
    let mut digits = 0;
    while rest.next_if(char::is_ascii_hexdigit).is_some() {
        digits += 1;
    }

    skip_spaces(rest);
    digits > 0 && digits % 2 == 0 && ends(rest.peek())
}

fn skip_quoted_value(rest: &mut Peekable<Chars<'_>>) -> bool {
    rest.next();
    loop {
        match rest.next() {
            Some('"') => break,
            Some('\\') if !skip_escaped(rest) => return false,
            Some(_) => {}
            None => return false,
        }
    }

    skip_spaces(rest);
    ends(rest.peek())
}

fn skip_plain_value(rest: &mut Peekable<Chars<'_>>) -> bool {
    while !ends(rest.peek()) {
        match rest.next() {
            Some('\\') if !skip_escaped(rest) => return false,
            Some('<' | '>' | '"') => return false,
            _ => {}
        }
    }
    true
}

/// Skips what follows a backslash: two hexadecimal digits, or a character that needs it.
fn skip_escaped(rest: &mut Peekable<Chars<'_>>) -> bool {
    match rest.next() {
        Some(first) if first.is_ascii_hexdigit() => rest.next().is_some_and(|second| second.is_ascii_hexdigit()),
        Some(c) => ESCAPED.contains(c) || is_space(&c),
        None => false,
    }
}

fn is_keyword(keyword: &str) -> bool {
    if READ_KEYWORDS.iter().any(|known| known.eq_ignore_ascii_case(keyword)) {
        return true;
    }

    let has_prefix = keyword.get(..4).is_some_and(|prefix| prefix.eq_ignore_ascii_case("OID."));
    let oid = if has_prefix { &keyword[4..] } else { keyword };
    let parse_arc = |digits: &str| if digits.starts_with('+') { None } else { digits.parse::<u128>().ok() };
    let arcs: Option<Vec<_>> = oid.split('.').map(parse_arc).collect();
    let Some(&[first, second, ..]) = arcs.as_deref() else { return false };
    first == 2 || first < 2 && second < 40
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::der::element;
    use crate::tls::samples;

    /// One part of a name with one attribute.
    fn part(id: &[u8], tag: u8, value: &[u8]) -> Vec<u8> {
        element(0x31, &[&element(0x30, &[&element(6, &[id]), &element(tag, &[value])])])
    }

    #[test]
    fn names_are_the_texts_that_java_writes() {
        let names = samples::java_names();
        assert_eq!(names.len(), 4);
        for (expected, certificate) in names {
            assert_eq!(certificate.subject, expected);
            assert!(is_valid(&expected), "{expected}");
        }
    }

    #[test]
    fn rare_values_are_written_as_java_does() {
        const CN: &[u8] = &[0x55, 4, 3];
        for (tag, value, expected) in [
            (12, &b"  "[..], "CN=\\ \\ "),
            (12, b"a\0b\r", "CN=a\\00b\\\r"),
            (12, b"", "CN="),
            (30, b"\0b", "CN=\\00b"),
            // A UniversalString is no text for Java.
            (28, b"\0\0\0b", "CN=#1c0400000062"),
            (12, "\u{2003}x".as_bytes(), "CN=\u{2003}x"),
        ] {
            assert_eq!(text(&part(CN, tag, value)).as_deref(), Some(expected));
        }
        assert_eq!(text(&part(&[0x88, 0x37, 3], 12, b"x")).as_deref(), Some("2.999.3=#0c0178"));
        assert_eq!(text(b"").as_deref(), Some(""));
        for bad in [&b"\x31"[..], &part(&[0x88], 12, b"x"), &part(&[0xff; 12], 12, b"x"), &element(0x31, &[b"\x30\0"])]
        {
            assert_eq!(text(bad), None);
        }
    }

    #[test]
    fn the_last_common_name_counts() {
        let name = [part(&[0x55, 4, 3], 12, b"a"), part(&[0x55, 4, 10], 12, b"o"), part(&[0x55, 4, 3], 12, b"b")];
        assert_eq!(common_name(&name.concat()).as_deref(), Some("b"));
        assert_eq!(common_name(&part(&[0x55, 4, 10], 12, b"o")), None);
    }

    #[test]
    fn an_acl_takes_what_java_reads_as_a_name() {
        for valid in [
            "",
            "CN=bob",
            "cn=bob, o=Example",
            "CN=bob;O=Example",
            "CN=a+OU=b,O=Lab",
            "CN=",
            "CN=,O=x",
            "CN= \"a, b\" ,O=x",
            "1.2.3=#0c0178 ,OID.2.5.4.3=x",
            "CN=a\\,b\\20\\ ",
            "CN=a=b#c",
            "emailAddress=j@example.com",
        ] {
            assert!(is_valid(valid), "{valid}");
        }
        for invalid in [
            "bob",
            " ",
            "=x",
            "CN=bob,",
            ",CN=bob",
            "XX=bob",
            "3.1=x",
            "1.40=x",
            "1=x",
            "1.2.=x",
            "1.+2=x",
            "CN=#",
            "CN=#123",
            "CN=#12g4",
            "CN=a<b",
            "CN=a\"b\"",
            "CN=\"a",
            "CN=\"a\"b",
            "CN=a\\",
            "CN=a\\x",
            "CN=a\\2",
            "äöü=x",
        ] {
            assert!(!is_valid(invalid), "{invalid}");
        }
    }
}
