//! Formats times (milliseconds since 1970) as ISO 8601 in UTC, and parses the times and durations that users type.
//!
//! The time of a transaction is the wall clock of the server that ordered it, so it can be any number.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use std::time::Duration;

/// Formats a time as `2026-11-21T23:34:18.123Z`. A number outside the range of dates stays a number, with the
/// unit `ms`.
pub(crate) fn format_ms(time_ms: i64) -> String {
    match Timestamp::from_millisecond(time_ms) {
        Ok(time) => format!("{time:.3}"),
        Err(_) => format!("{time_ms}ms"),
    }
}

/// Parses a date, with an optional time of day and UTC offset (default: UTC), or milliseconds since 1970.
pub(crate) fn parse_ms(text: &str) -> Result<i64, String> {
    if let Ok(time_ms) = text.parse::<i64>() {
        return Ok(time_ms);
    }

    let time = text.parse::<Timestamp>().or_else(|_| {
        let civil = text.parse::<DateTime>()?;
        civil.to_zoned_datetime(TimeZone::UTC).map(|zoned| zoned.timestamp())
    });
    match time {
        Ok(time) => Ok(time.as_millisecond()),
        Err(_) => Err("not a time; write 2026-11-21T23:34:18.123Z, 2026-11-21, or milliseconds since 1970".to_owned()),
    }
}

/// Parses a duration longer than 0, such as `90s` or `1m30s`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = text.parse::<SignedDuration>().ok().and_then(|duration| Duration::try_from(duration).ok());
    duration.filter(|duration| !duration.is_zero()).ok_or_else(|| "not a duration such as 90s or 5m".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_dates_in_utc_with_milliseconds() {
        for (time_ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (1, "1970-01-01T00:00:00.001Z"),
            (-1, "1969-12-31T23:59:59.999Z"),
            (951_827_696_789, "2000-02-29T12:34:56.789Z"),
            (1_795_304_058_120, "2026-11-21T23:34:18.120Z"),
        ] {
            assert_eq!(format_ms(time_ms), text);
            assert_eq!(parse_ms(text), Ok(time_ms));
        }
    }

    #[test]
    fn numbers_outside_the_date_range_are_shown_in_milliseconds() {
        assert_eq!(format_ms(i64::MAX), "9223372036854775807ms");
        assert_eq!(format_ms(i64::MIN), "-9223372036854775808ms");
    }

    #[test]
    fn time_of_day_seconds_and_offset_are_optional() {
        assert_eq!(parse_ms("2026-11-21"), parse_ms("2026-11-21T00:00:00Z"));
        assert_eq!(parse_ms("2026-11-21T23:34:18"), parse_ms("2026-11-22T00:34:18.000+01:00"));
        assert_eq!(parse_ms("2026-11-21 23:34"), parse_ms("2026-11-21T23:34:00Z"));
        assert_eq!(parse_ms("1795304058120"), Ok(1_795_304_058_120));
        assert!(parse_ms("yesterday").is_err());
    }

    #[test]
    fn durations_have_a_unit_and_are_longer_than_zero() {
        assert_eq!(parse_duration("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_duration("250ms"), Ok(Duration::from_millis(250)));
        for text in ["", "5", "0s", "-5s", "5 minuets", "999999999999999999999h"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
