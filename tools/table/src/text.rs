//! Makes text from clients, files and other programs safe to print, and fits it to a terminal.
//!
//! **Invariants**: [`is_terminal_control`] is the only definition of an unsafe character, and [`width`] is the only
//! measure for padding, shortening and wrapping. Shortened text shows that something is missing.

use std::fmt::Display;
use unicode_width::UnicodeWidthChar;

/// Returns true for characters that a terminal obeys instead of showing them: control characters, and those that change
/// the direction of the text around them.
pub fn is_terminal_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// The text with its unsafe characters escaped, as in `\n` or `\u{1b}`.
pub fn printable(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if is_terminal_control(c) {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// The text with `?` in place of its unsafe characters, for formats that have no escape sequences.
pub fn masked(text: &str) -> String {
    if is_plain(text.as_bytes()) { text.to_owned() } else { text.replace(is_terminal_control, "?") }
}

/// Returns true for printable ASCII, which needs no masking. The audit log checks every line, and without branches the
/// processor takes many bytes at once.
pub fn is_plain(text: &[u8]) -> bool {
    text.iter().fold(true, |all, byte| all & matches!(byte, b' '..=b'~'))
}

/// Serialized JSON with the same value, and with `\u` escapes for the unsafe characters that JSON allows in strings.
pub fn printable_json(json: impl Display) -> String {
    // A serializer escapes everything below the space in strings, so any such character is part of the layout.
    let needs_escape = |c: char| c > ' ' && is_terminal_control(c);
    let json = json.to_string();
    if is_plain(json.as_bytes()) || !json.contains(needs_escape) {
        return json;
    }

    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        if needs_escape(c) {
            escaped.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// The number of terminal cells that printable text takes.
pub fn width(text: &str) -> usize {
    text.chars().map(char_width).sum()
}

/// Terminals disagree about sequences of emoji, so each character counts by itself, at the width of its widest form.
fn char_width(c: char) -> usize {
    // This selector can turn the narrow symbol before it into a wide emoji.
    const EMOJI_PRESENTATION: char = '\u{fe0f}';
    if c == EMOJI_PRESENTATION { 1 } else { c.width().unwrap_or(0) }
}

/// The length in bytes of the longest run of `chars` that fits into `width_max` cells.
fn fitting_len(chars: impl Iterator<Item = char>, width_max: usize) -> usize {
    let mut used = 0;
    let mut len = 0;
    for c in chars {
        used += char_width(c);
        if used > width_max {
            break;
        }
        len += c.len_utf8();
    }
    len
}

/// Replaces the middle of a text that is wider than `width_max`. Paths and settings differ mostly at their ends, so
/// more of the end is kept.
pub fn elided(text: &str, width_max: usize) -> String {
    const DOTS: &str = "...";
    if width(text) <= width_max.max(DOTS.len()) {
        return text.to_owned();
    }

    let kept = width_max.saturating_sub(DOTS.len());
    let start = &text[..fitting_len(text.chars(), kept / 3)];
    let end = &text[text.len() - fitting_len(text.chars().rev(), kept - width(start))..];
    format!("{start}{DOTS}{end}")
}

/// Replaces the end of a text that is wider than `width_max` with an ellipsis.
pub fn truncated(text: &str, width_max: usize) -> String {
    if width(text) <= width_max {
        return text.to_owned();
    }
    format!("{}…", &text[..fitting_len(text.chars(), width_max.saturating_sub(1))])
}

/// Breaks a text into printable lines at spaces, except before a unit. A word that is wider than `width_max` stays
/// whole, on a line of its own.
pub fn wrapped(text: &str, width_max: usize) -> Vec<String> {
    let text = printable(text);
    let words: Vec<&str> = text.split_terminator(' ').collect();
    let phrases =
        words.chunk_by(|_, next| matches!(next.trim_end_matches(['.', ',', ';', ')']), "µs" | "ms" | "s" | "%"));

    let mut lines: Vec<String> = Vec::new();
    for phrase in phrases.map(|phrase| phrase.join(" ")) {
        match lines.last_mut() {
            Some(line) if width(line) + width(&phrase) < width_max => *line += &format!(" {phrase}"),
            _ => lines.push(phrase),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_format_replaces_the_same_characters() {
        let text = "é\u{7}\u{7f}\u{90}\u{9b}\u{202e}名";
        assert_eq!(printable(text), r"é\u{7}\u{7f}\u{90}\u{9b}\u{202e}名");
        assert_eq!(masked(text), "é?????名");
        assert_eq!(printable_json("[\n\"é\\u0007\u{7f}\u{9b}\u{202e}\"]"), "[\n\"é\\u0007\\u007f\\u009b\\u202e\"]");
    }

    #[test]
    fn shortened_text_fits_whatever_the_width_of_its_characters() {
        assert_eq!(["名前", "e\u{301}", "\u{2764}\u{fe0f}"].map(width), [4, 1, 2]);
        assert_eq!([elided("abc", 0), elided("abcdef", 0), elided("一二三四五六", 9)], ["abc", "...", "一...五六"]);
        assert_eq!(
            [truncated("一二三", 6), truncated("一二三", 5), truncated("一二三", 4)],
            ["一二三", "一二…", "一…"]
        );
        assert_eq!(wrapped("一二三 四五 six", 10), ["一二三", "四五 six"]);
    }

    #[test]
    fn a_line_does_not_break_before_a_unit() {
        assert_eq!(wrapped("it took 8.58 ms.", 13), ["it took", "8.58 ms."]);
    }
}
