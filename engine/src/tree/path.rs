//! Paths: validation and splitting.
//!
//! The rules are those of Apache ZooKeeper's `PathUtils.validatePath`. Characters above U+FFFF are refused:
//! Java sees them as surrogates, which the rules forbid.

/// Returns true if `path` is valid for a node that is created, set or checked.
pub fn is_valid(path: &str) -> bool {
    if path == "/" {
        return true;
    }
    let Some(rest) = path.strip_prefix('/') else { return false };
    if is_plain(path.as_bytes()) {
        return true;
    }

    names(rest).all(|name| !matches!(name, b"" | b"." | b"..")) && rest.chars().all(is_allowed)
}

/// Returns true if all names are printable ASCII, and none is empty or begins with a dot. Every write is checked here.
/// Without branches, the processor takes many bytes at once.
fn is_plain(path: &[u8]) -> bool {
    let is_odd =
        |(before, byte): (&u8, &u8)| !matches!(byte, b' '..=b'~') | ((*before == b'/') & matches!(byte, b'/' | b'.'));
    !path.iter().zip(&path[1..]).map(is_odd).fold(path.ends_with(b"/"), |any, one| any | one)
}

/// Splits a path, without its first slash, into names.
pub fn names(rest: &str) -> impl Iterator<Item = &[u8]> {
    rest.as_bytes().split(|byte| *byte == b'/')
}

fn is_allowed(c: char) -> bool {
    !matches!(c,
        '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..='\u{ffff}' | '\u{10000}'..)
}

/// Splits a path into the parent's path and the last name. `None` for a path without a slash.
#[inline]
pub fn split(path: &str) -> Option<(&str, &str)> {
    let slash = memchr::memrchr(b'/', path.as_bytes())?;
    let parent = if slash == 0 { "/" } else { &path[..slash] };
    let name = &path[slash + 1..];
    Some((parent, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_paths_are_those_of_apache() {
        for good in
            ["/", "/a", "/a/b", "/...", "/..x", "/.a", "/a b", "/\u{2028}", "/\u{d7ff}", "/\u{f900}", "/\u{ffef}"]
        {
            assert!(is_valid(good), "{good:?}");
        }
        for bad in [
            "",
            "a",
            "/a/",
            "//",
            "//a",
            "/a//b",
            "/.",
            "/..",
            "/a/./b",
            "/a/../b",
            "/\0",
            "/a\u{1}",
            "/\u{1f}",
            "/\u{7f}",
            "/\u{9f}",
            "/\u{e000}",
            "/\u{f8ff}",
            "/\u{fff0}",
            "/\u{fffd}",
            "/\u{1f600}",
        ] {
            assert!(!is_valid(bad), "{bad:?}");
        }
    }

    #[test]
    fn a_path_is_split_into_parent_and_name() {
        assert_eq!(split("/a"), Some(("/", "a")));
        assert_eq!(split("/a/b"), Some(("/a", "b")));
        assert_eq!(split("/"), Some(("/", "")));
        assert_eq!(split("a"), None);
    }
}
