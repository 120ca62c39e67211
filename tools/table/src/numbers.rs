//! Formats numbers for people, with a comma between thousands.

pub fn grouped(value: f64, decimals: usize) -> String {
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

/// The same without zeros at the end of the decimals.
pub fn trimmed(value: f64, decimals_max: usize) -> String {
    let text = grouped(value, decimals_max);
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.').to_owned() } else { text }
}

/// A number with three significant digits.
pub fn short(value: f64) -> String {
    let value = three_digits(value);
    trimmed(value, if value.abs() < 100.0 { 9 } else { 0 })
}

pub fn three_digits(value: f64) -> f64 {
    let scale = 10f64.powf(2.0 - value.abs().log10().floor());
    if scale.is_normal() { (value * scale).round() / scale } else { value }
}

/// A time in µs with a unit that keeps it short, such as `148 µs` or `1.2 ms`.
pub fn time(us: f64) -> String {
    let (us_per_unit, unit) = match us.abs() {
        us if us < 999.5 => (1.0, "µs"),
        us if us < 999_500.0 => (1e3, "ms"),
        _ => (1e6, "s"),
    };
    format!("{} {unit}", short(us / us_per_unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_are_grouped_and_zero_has_no_sign() {
        assert_eq!(grouped(1234567.89, 1), "1,234,567.9");
        assert_eq!([999.0, 1000.0].map(|value| grouped(value, 0)), ["999", "1,000"]);
        assert_eq!([-0.0, -0.4, -123.0, -1234.0].map(|value| grouped(value, 0)), ["0", "0", "-123", "-1,234"]);
        assert_eq!([-0.04, -0.06].map(|value| grouped(value, 1)), ["0.0", "-0.1"]);
    }
}
