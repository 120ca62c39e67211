//! Numbers in tables and sentences: with a comma between thousands, and a dash for a missing value.

pub(crate) use corral_table::numbers::{grouped, short, three_digits, time};

use corral_table::numbers::trimmed;

pub(crate) fn cell(value: Option<f64>, decimals: usize) -> String {
    value.map_or_else(|| "-".to_owned(), |value| grouped(value, decimals))
}

/// Formats a rate with as many decimals as it needs, at most two.
pub(crate) fn rate(value: f64) -> String {
    trimmed(value, 2)
}

/// A ratio with two decimals, or with three digits if it is far from 1.
pub(crate) fn factor(ratio: f64) -> String {
    if (0.1..10.0).contains(&ratio) {
        format!("{ratio:.2}")
    } else if ratio.is_finite() {
        short(ratio)
    } else {
        "n/a".to_owned()
    }
}

/// A rate for an axis, such as `200 k/s`.
pub(crate) fn per_second(rate: f64) -> String {
    let (value, unit) = match rate {
        rate if rate < 9_999.5 => return format!("{}/s", short(rate)),
        rate if rate < 999_500.0 => (1e3, "k/s"),
        _ => (1e6, "M/s"),
    };
    format!("{} {unit}", short(rate / value))
}

/// The percentile that one request in `one_in` exceeds, such as `99.9 %`.
pub(crate) fn percentile(one_in: f64) -> String {
    format!("{} %", trimmed(100.0 - 100.0 / one_in, 4))
}

/// The names in a sentence: `a, b and c`.
pub(crate) fn listed(names: &[String]) -> String {
    match names {
        [] => String::new(),
        [one] => one.clone(),
        [before @ .., last] => format!("{} and {last}", before.join(", ")),
    }
}

pub(crate) fn counted(count: usize, one: &str, many: &str) -> String {
    if count == 1 { format!("one {one}") } else { format!("{count} {many}") }
}

/// A closed loop, such as `1 client` or `16 clients × 64`.
pub(crate) fn clients(connections: usize, outstanding: usize) -> String {
    let clients = format!("{connections} client{}", if connections == 1 { "" } else { "s" });
    if outstanding == 1 { clients } else { format!("{clients} × {outstanding}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_rates_and_labels_are_short() {
        assert_eq!((cell(None, 1), cell(Some(0.04), 1)), ("-".to_owned(), "0.0".to_owned()));
        assert_eq!([rate(0.5), rate(20_000.0), rate(1234.25)], ["0.5", "20,000", "1,234.25"]);
        assert_eq!([500.0, 2e5, 1.5e6].map(per_second), ["500/s", "200 k/s", "1.5 M/s"]);
        assert_eq!([2.0, 1e3].map(percentile), ["50 %", "99.9 %"]);
    }
}
