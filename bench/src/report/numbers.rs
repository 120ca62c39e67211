//! The labels of axes.

use crate::numbers::short;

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
    let text = format!("{:.4}", 100.0 - 100.0 / one_in);
    format!("{} %", text.trim_end_matches('0').trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_short() {
        assert_eq!([500.0, 2e5, 1.5e6].map(per_second), ["500/s", "200 k/s", "1.5 M/s"]);
        assert_eq!([2.0, 1e3].map(percentile), ["50 %", "99.9 %"]);
    }
}
