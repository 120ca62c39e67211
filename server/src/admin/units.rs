//! Numbers with their units, for people.

use corral_table::numbers;

/// A time in ns, such as `148 µs`.
pub(super) fn time(ns: f64) -> String {
    numbers::time(ns / 1e3)
}

pub(super) fn bytes(bytes: u64) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB"];
    let power = (bytes.max(1).ilog2() / 10).min(4);
    format!("{} {}", short(bytes as f64 / f64::from(2).powi(10 * power as i32)), units[power as usize])
}

pub(super) fn duration(seconds: u64) -> String {
    let units = [(86_400, "d"), (3600, "h"), (60, "min")];
    let (size, unit) = units.into_iter().find(|(size, _)| seconds >= 2 * size).unwrap_or((1, "s"));
    format!("{} {unit}", seconds / size)
}

/// Three significant digits, or a whole number with a thin space between thousands.
pub(super) fn short(value: f64) -> String {
    let decimals = match value {
        ..9.995 => 2,
        ..99.95 => 1,
        _ => 0,
    };
    numbers::trimmed(value, decimals).replace(',', "\u{202f}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short() {
        assert_eq!([0.0, 0.126, 9.996, 42.0, 148.3].map(short), ["0", "0.13", "10", "42", "148"]);
        assert_eq!(short(1_234_567.0), "1\u{202f}234\u{202f}567");
        assert_eq!([83.0, 148_300.0, 2.5e9].map(time), ["0.083 µs", "148 µs", "2.5 s"]);
        assert_eq!(
            [0, 1023, 1 << 30, 1 << 62].map(bytes),
            ["0 B", "1\u{202f}023 B", "1 GiB", "4\u{202f}194\u{202f}304 TiB"]
        );
        assert_eq!([1, 119, 121, 7200, 200_000].map(duration), ["1 s", "119 s", "2 min", "2 h", "2 d"]);
    }
}
