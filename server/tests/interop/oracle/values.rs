//! Random values for the fields of requests: paths, versions, data, access control lists. Some are invalid.

use super::counters::WORN;
use corral_proto::acl::encode_acls;
use corral_proto::{Acl, AclList};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// Draws values for one script.
pub(crate) struct Values {
    pub(crate) random: SmallRng,
    /// The path above most other paths of the script.
    root: String,
}

impl Values {
    pub(crate) fn new(seed: u64, root: String) -> Values {
        Values { random: SmallRng::seed_from_u64(seed), root }
    }

    pub(crate) fn one_of<T: Clone>(&mut self, of: &[T]) -> T {
        of.choose(&mut self.random).expect("the list is not empty").clone()
    }

    /// A random path. Most of them may exist.
    pub(crate) fn path(&mut self) -> Vec<u8> {
        let usual = [
            "/a",
            "/a",
            "/a/x",
            "/a/x",
            "/a/x/y",
            "/b",
            "/b",
            "/b/x",
            "/c",
            "/e",
            "/e/x",
            "/k",
            "/k/x",
            "/t",
            "/a/s-0000000000",
            "/a/s-0000000001",
            "/a/0000000000",
            "/b/s-0000000000",
            "",
        ];
        // Valid: the ends of the allowed ranges of characters, spaces, marks that join the character before.
        let unusual = [
            "/ ",
            "/...",
            "/..a",
            "/%2f",
            "/\u{a0}",
            "/\u{e9}",
            "/e\u{301}",
            "/\u{2028}",
            "/\u{4e2d}/\u{202e}a",
            "/\u{d7ff}",
            "/\u{f900}",
            "/\u{feff}",
            "/\u{ffef}",
        ];
        let invalid = [
            "/",
            "//a",
            "/a/",
            "/.",
            "/..",
            "/a/../b",
            "/a\0",
            "/\u{1}",
            "/\u{1f}",
            "/\u{7f}",
            "/\u{9f}",
            "/\u{e000}",
            "/\u{f8ff}",
            "/\u{fff0}",
            "/\u{ffff}",
        ];
        let alone: [&[u8]; 13] = [
            WORN.as_bytes(),
            b"",
            b"/",
            b"a",
            b"//",
            b"/.",
            b"/\xff\xfe",
            b"/\xf0\x9f\x98\x80",
            b"/zookeeper",
            b"/zookeeper/config",
            b"/zookeeper/quota",
            b"/zookeeper/nothing",
            b"\0",
        ];

        let below = match self.random.random_range(0..100) {
            0..84 => self.one_of(&usual),
            84..90 => self.one_of(&unusual),
            90..95 => self.one_of(&invalid),
            95 => "/missing/x",
            _ => return self.one_of(&alone).to_vec(),
        };
        (self.root.clone() + below).into_bytes()
    }

    /// A random path that Apache's server sends back unchanged. It changes characters beyond U+FFFF.
    pub(crate) fn text_path(&mut self) -> String {
        loop {
            if let Ok(path) = String::from_utf8(self.path())
                && path.chars().all(|c| c <= '\u{ffff}')
            {
                return path;
            }
        }
    }

    pub(crate) fn version(&mut self) -> i32 {
        self.one_of(&[-1, -1, -1, -1, 0, 0, 1, 2, -2])
    }

    pub(crate) fn data(&mut self) -> Option<Vec<u8>> {
        let len = if self.random.random_ratio(1, 100) { 100_000 } else { 40 };
        let len = self.random.random_range(0..len);
        let text: Vec<u8> = (0..len).map(|_| self.random.random_range(b'a'..=b'z')).collect();
        self.one_of(&[None, Some(Vec::new()), Some(text.clone()), Some(text)])
    }

    /// An encoded access control list. Most of them allow everything to everybody.
    pub(crate) fn acl(&mut self) -> Vec<u8> {
        if self.random.random_ratio(3, 4) {
            return AclList::OPEN.encoded().to_vec();
        }

        let entry = |perms, scheme, id| Acl { perms, scheme: Some(scheme), id: Some(id) };
        let anyone = entry(31, "world", "anyone");
        let lists: [&[Acl<'_>]; 19] = [
            &[entry(1, "world", "anyone")],
            &[entry(13, "world", "anyone")],
            &[entry(0, "world", "anyone")],
            &[entry(-1, "world", "anyone"), entry(255, "digest", "\u{e9}:x")],
            &[entry(31, "auth", "")],
            &[entry(31, "auth", "whatever"), entry(1, "world", "anyone")],
            &[entry(31, "digest", "a:xyzzy"), entry(5, "world", "anyone")],
            &[entry(31, "digest", "no-colon")],
            &[entry(31, "digest", "a:b:c")],
            &[entry(15, "ip", "127.0.0.1"), entry(16, "world", "anyone")],
            &[entry(31, "ip", "10.0.0.0/8")],
            &[entry(31, "ip", "::1")],
            &[entry(31, "ip", "300.1.1.1")],
            &[entry(31, "world", "somebody")],
            &[entry(31, "nobody", "x")],
            &[entry(31, "super", "x")],
            &[anyone, anyone],
            &[],
            &[Acl { perms: 31, scheme: None, id: None }],
        ];

        let chosen = self.random.random_range(0..lists.len() + 2);
        match lists.get(chosen) {
            Some(list) => encode_acls(list.iter().copied()),
            None if chosen == lists.len() => AclList::NULL.encoded().to_vec(),
            None => {
                // An invalid byte, and a surrogate as Java's client sends it.
                let mut list = encode_acls([anyone, entry(31, "digest", "u:????")].into_iter());
                *list.last_chunk_mut().expect("it ends with the id") = [0xff, 0xed, 0xa0, 0xbd];
                list
            }
        }
    }
}
