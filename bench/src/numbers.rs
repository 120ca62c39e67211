//! Numbers in tables and sentences: with a comma between thousands, and a dash for a missing value.

/// Formats a number with a comma between thousands; a dash if it does not exist.
pub(crate) fn cell(value: Option<f64>, decimals: usize) -> String {
    value.map_or_else(|| "-".to_owned(), |value| grouped(value, decimals))
}

/// Formats a number with a comma between thousands.
pub(crate) fn grouped(value: f64, decimals: usize) -> String {
    let text = format!("{value:.decimals$}");
    // A small negative number, and the sum of nothing, would be "-0".
    let text = text.strip_prefix('-').filter(|rest| rest.trim_matches(['0', '.']).is_empty()).unwrap_or(&text);

    let first = usize::from(text.starts_with('-'));
    let whole = text.find('.').unwrap_or(text.len());
    let mut out = String::new();
    for (position, digit) in text.char_indices() {
        if position > first && position < whole && (whole - position).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Formats a rate with as many decimals as it needs, at most two.
pub(crate) fn rate(value: f64) -> String {
    let text = grouped(value, 2);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// A number with three significant digits and a comma between thousands.
pub(crate) fn short(value: f64) -> String {
    let value = three_digits(value);
    let text = grouped(value, if value.abs() < 100.0 { 9 } else { 0 });
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.').to_owned() } else { text }
}

pub(crate) fn three_digits(value: f64) -> f64 {
    let scale = 10f64.powf(2.0 - value.abs().log10().floor());
    if scale.is_normal() { (value * scale).round() / scale } else { value }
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

/// A time in µs with a unit that keeps it short, such as `148 µs` or `1.2 ms`.
pub(crate) fn time(us: f64) -> String {
    let (us_per_unit, unit) = match us.abs() {
        us if us < 999.5 => (1.0, "µs"),
        us if us < 999_500.0 => (1e3, "ms"),
        _ => (1e6, "s"),
    };
    format!("{} {unit}", short(us / us_per_unit))
}

/// The names in a sentence: `a, b and c`.
pub(crate) fn listed(names: &[String]) -> String {
    match names {
        [] => String::new(),
        [one] => one.clone(),
        [before @ .., last] => format!("{} and {last}", before.join(", ")),
    }
}

/// A number of things, with its noun in the right form.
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
    fn thousands_are_grouped_and_rates_keep_their_decimals() {
        assert_eq!(grouped(1234567.89, 1), "1,234,567.9");
        assert_eq!((grouped(999.0, 0), grouped(1000.0, 0)), ("999".into(), "1,000".into()));
        assert_eq!([-0.0, -0.4, -123.0, -1234.0].map(|value| grouped(value, 0)), ["0", "0", "-123", "-1,234"]);
        assert_eq!((grouped(-0.04, 1), grouped(-0.06, 1)), ("0.0".into(), "-0.1".into()));
        assert_eq!((cell(None, 1), cell(Some(0.04), 1)), ("-".to_owned(), "0.0".to_owned()));
        assert_eq!([rate(0.5), rate(20_000.0), rate(1234.25)], ["0.5", "20,000", "1,234.25"]);
    }
}
