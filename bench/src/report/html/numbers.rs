//! Numbers for readers: three significant digits, and a unit that keeps them short.
//!
//! **Not here**: columns of tables, where all numbers have the same unit.

use corral_measure::numbers;
pub(crate) use corral_measure::numbers::{listed, short};

/// Between a number and its unit, so that no line breaks there.
pub(super) const SPACE: char = '\u{202f}';

/// A time in µs, such as `148 µs` or `1.2 ms`.
pub(crate) fn time(us: f64) -> String {
    numbers::time(us).replace("us", "µs").replace(' ', &SPACE.to_string())
}

/// A rate for an axis, such as `200 k/s`.
pub(crate) fn per_second(rate: f64) -> String {
    let (value, unit) = match rate {
        rate if rate < 9_999.5 => return format!("{}/s", short(rate)),
        rate if rate < 999_500.0 => (1e3, "k/s"),
        _ => (1e6, "M/s"),
    };
    format!("{}{SPACE}{unit}", short(rate / value))
}

/// The percentile that one request in `one_in` exceeds, such as `99.9 %`.
pub(crate) fn percentile(one_in: f64) -> String {
    let text = format!("{:.4}", 100.0 - 100.0 / one_in);
    format!("{}{SPACE}%", text.trim_end_matches('0').trim_end_matches('.'))
}

/// A message as a sentence: with a capital letter and a full stop.
pub(crate) fn sentence(message: &str) -> String {
    let mut letters = message.chars();
    letters.next().map_or(String::new(), |first| format!("{}{}.", first.to_uppercase(), letters.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short_and_have_a_fitting_unit() {
        let plain = |text: String| text.replace(SPACE, " ");
        for (us, text) in [
            (0.0, "0 µs"),
            (0.4267, "0.427 µs"),
            (97.25, "97.3 µs"),
            (100.0, "100 µs"),
            (999.7, "1 ms"),
            (15_204.4, "15.2 ms"),
            (692_060.2, "692 ms"),
            (1.2e6, "1.2 s"),
        ] {
            assert_eq!(plain(time(us)), text);
        }
        assert_eq!(
            (short(916_234.0), short(-12.34), short(1e300).is_empty()),
            ("916,000".into(), "-12.3".into(), false)
        );
        assert_eq!((plain(time(-0.0)), short(0.0)), ("0 µs".into(), "0".into()));
        let rates = [0.0, 5_000.0, 20_000.0, 800_000.0, 1e6].map(|rate| plain(per_second(rate)));
        assert_eq!(rates, ["0/s", "5,000/s", "20 k/s", "800 k/s", "1 M/s"]);
        let percentiles = [2.0, 10.0, 100.0, 1e3, 1e4, 1.0 / 0.07].map(|one_in| plain(percentile(one_in)));
        assert_eq!(percentiles, ["50 %", "90 %", "99 %", "99.9 %", "99.99 %", "93 %"]);
        assert_eq!((sentence("a b"), sentence("")), ("A b.".into(), String::new()));
        assert_eq!(listed(&["a".into(), "b".into(), "c".into()]), "a, b and c");
    }
}
