//! The effective settings: each key once, with its default if it is not set.
//!
//! **Not here**: checks between settings (`resolve`), the known keys ([`super::keys`]).

use super::ConfigError;
use super::file::{Origin, Setting};
use super::keys::{self, Key, KeySupport, Kind};
pub(super) use crate::settings::bad;
use crate::settings::{COMMENTS, QUOTES, has_comment};
use corral_table::printable;
use std::path::Path;
use std::time::Duration;

/// The effective settings. If a key is set several times, the last one counts.
pub(super) struct EffectiveSettings(Vec<Setting>);

impl EffectiveSettings {
    pub(super) fn new(settings: Vec<Setting>) -> EffectiveSettings {
        let mut counting: Vec<Setting> = Vec::with_capacity(settings.len());
        for setting in settings {
            counting.retain(|earlier| earlier.key != setting.key);
            counting.push(setting);
        }
        EffectiveSettings(counting)
    }

    /// Checks each setting against the table of keys. Returns the warnings. With `peers`, keys for ensembles
    /// that have no effect here are listed in the warning too.
    pub(super) fn check(&self, peers: bool) -> Result<Vec<String>, ConfigError> {
        let mut not_yet = Vec::new();
        let mut warnings = Vec::new();

        for setting in &self.0 {
            let origin = setting.origin.clone();
            let key = setting.key.clone();
            let Some(known) = keys::find(&key) else {
                return Err(ConfigError::UnknownKey { origin, nearest: keys::nearest(&key), key });
            };
            check_value(setting, known, &mut warnings)?;

            match known.support {
                // It requests nothing that this server lacks.
                KeySupport::NotYet | KeySupport::Ignored(_) if is_off(known.kind, &setting.value) => {}
                KeySupport::NotYet if key.starts_with("authProvider.") && keys::is_built_in(&setting.value) => {}
                KeySupport::NotYet => not_yet.push(printable(&key)),
                KeySupport::Ignored(why) if why == keys::ENSEMBLE_ONLY && peers => not_yet.push(printable(&key)),
                KeySupport::Supported { .. } | KeySupport::Ignored(_) => {}
                KeySupport::Refused { except: Some(value), .. } if value.eq_ignore_ascii_case(&setting.value) => {}
                KeySupport::Refused { reason, except: allowed } => {
                    return Err(ConfigError::Refused { origin, key, reason, allowed });
                }
            }
        }

        if !not_yet.is_empty() {
            warnings.push(format!("not supported yet, ignored: {}", not_yet.join(", ")));
        }
        Ok(warnings)
    }

    /// A warning for each of `all` settings that has no effect, because a file or a flag of Java with precedence has
    /// another value.
    pub(super) fn overruled(&self, all: &[Setting]) -> impl Iterator<Item = String> {
        all.iter().filter_map(|Setting { key, value, origin }| {
            let last = self.get(key).filter(|last| last.origin != Origin::CommandLine && last.value != *value)?;
            Some(format!("{origin}: {} has no effect here: it is set again in {}", printable(key), last.origin))
        })
    }

    /// The setting of `key`. `None` if it is not set.
    pub(super) fn get(&self, key: &str) -> Option<&Setting> {
        #[cfg(test)]
        assert!(keys::find(key).is_some(), "{key} is not listed in the table");
        self.0.iter().find(|setting| setting.key == key)
    }

    /// Returns true if `value` means the same as the setting of `key`, or as its default if it is not set. A default
    /// that depends on something else equals no value.
    pub(super) fn has_value(&self, key: &str, value: &str) -> bool {
        let Some(known) = keys::find(key) else { return false };
        let effective = match (self.get(key), known.support) {
            (Some(setting), _) => setting.value.as_str(),
            (None, KeySupport::Supported { default, .. }) if !default.contains('(') => default,
            (None, _) => return false,
        };

        match known.kind {
            Kind::Bool | Kind::Role(_) => value.eq_ignore_ascii_case(effective),
            Kind::Int(..) => keys::parse_int(value).is_some_and(|number| keys::parse_int(effective) == Some(number)),
            _ => value == effective,
        }
    }

    /// The setting of the boolean `key`, if it is set and turned on.
    pub(super) fn enabled(&self, key: &str) -> Option<&Setting> {
        let setting = self.get(key)?;
        self.flag(key).then_some(setting)
    }

    /// All settings whose keys start with `prefix`, in order.
    pub(super) fn family(&self, prefix: &'static str) -> impl Iterator<Item = &Setting> {
        self.0.iter().filter(move |setting| setting.key.starts_with(prefix))
    }

    /// The value of `key`, or its default from the table.
    pub(super) fn text(&self, key: &str) -> &str {
        match (self.get(key), keys::find(key).expect("the key is listed in the table").support) {
            (Some(setting), _) => &setting.value,
            (None, KeySupport::Supported { default, .. }) => default,
            (None, support) => panic!("{key} has no default: {support:?}"),
        }
    }

    /// The value of `key` as a number, or its default from the table.
    pub(super) fn int<T: TryFrom<i64>>(&self, key: &str) -> T {
        let number = keys::parse_int(self.text(key)).and_then(|number| T::try_from(number).ok());
        number.unwrap_or_else(|| panic!("the range of {key} in the table does not fit its type"))
    }

    /// The value of `key`, in ms, or its default from the table.
    pub(super) fn millis(&self, key: &str) -> Duration {
        Duration::from_millis(self.int(key))
    }

    /// The value of `key` as a number. `None` for 0 and -1, which mean that there is no limit.
    pub(super) fn positive(&self, key: &str) -> Option<u32> {
        u32::try_from(self.int::<i64>(key)).ok().filter(|number| *number > 0)
    }

    /// The value of `key` as a number that need not be whole, or its default from the table.
    pub(super) fn fraction(&self, key: &str) -> f64 {
        self.text(key).parse().expect("the value was checked before")
    }

    pub(super) fn flag(&self, key: &str) -> bool {
        let text = self.text(key);
        match keys::find(key).expect("the key is listed in the table") {
            Key { kind: Kind::YesNo, support: KeySupport::Supported { default: "yes", .. }, .. } => text != "no",
            Key { kind: Kind::YesNo, .. } => text == "yes",
            _ => keys::parse_bool(text).expect("the value was checked before"),
        }
    }
}

/// Checks that the value of a setting is of the kind that its key requires.
fn check_value(setting: &Setting, known: &Key, warnings: &mut Vec<String>) -> Result<(), ConfigError> {
    let Setting { key, value, origin } = setting;
    let is_path_or_host = matches!(known.kind, Kind::Path | Kind::Host);

    if let Some(wrong) = known.kind.wrong(value) {
        return Err(bad(setting, format!("{value:?} {wrong}"), &known.kind.to_string()));
    }
    // Nobody has such a directory or host.
    if is_path_or_host && value.starts_with(QUOTES) {
        return Err(bad(setting, format!("{value:?} is invalid"), &known.kind.to_string()));
    }

    if let (Kind::YesNo, KeySupport::Supported { default, .. }) = (known.kind, known.support)
        && !matches!(value.as_str(), "yes" | "no")
    {
        warnings.push(format!("{origin}: {key}: {value:?} is treated as {default}; allowed: yes or no"));
    }
    if is_path_or_host && has_comment(value) {
        warnings.push(format!("{origin}: {key}: {value:?} is read as a single value; {COMMENTS}"));
    }
    Ok(())
}

/// Returns true if the setting turns something off.
fn is_off(kind: Kind, value: &str) -> bool {
    matches!(kind, Kind::Bool) && keys::parse_bool(value) == Some(false)
}

/// The error that `file` does not set `key`.
pub(super) fn missing(file: &Path, key: &'static str) -> ConfigError {
    let allowed = keys::find(key).expect("the key is listed in the table").kind.to_string();
    ConfigError::Missing { path: file.into(), key, allowed }
}
