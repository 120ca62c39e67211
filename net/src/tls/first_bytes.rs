//! Distinguishes TLS from plaintext connections on a port that accepts both (port unification).

/// Returns whether these first bytes begin a TLS record. `None` if there are too few to tell.
pub fn begins_tls(bytes: &[u8]) -> Option<bool> {
    match *bytes {
        [kind, version, _, high, low, ..] => Some((20..=24).contains(&kind) && version == 3 && (high, low) != (0, 0)),
        [kind, ..] if kind != 22 => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_bytes_tell_tls_from_the_other_protocols() {
        for (bytes, expected) in [
            (&b""[..], None),
            (b"\x16", None),
            (b"\x16\x03\x01\x02", None),
            (b"\x16\x03\x01\x02\0", Some(true)),
            (b"\x15\x03\x03\0\x02\x02", Some(true)),
            (b"\x16\x03\x01\0\0", Some(false)),
            (b"\x16\x02\x01\x02\0", Some(false)),
            (b"\0", Some(false)),
            (b"\0\0\0\x2d\0\0", Some(false)),
            (b"ruok", Some(false)),
            (b"GET / HTTP/1.1", Some(false)),
            // A member that wants to vote, and a learner.
            (b"\xff\xff\xff\xff\xff\xff\0\0", Some(false)),
            (b"\0\0\0\x0b\0\0\0\0", Some(false)),
        ] {
            assert_eq!(begins_tls(bytes), expected, "{bytes:?}");
        }
    }
}
