//! The settings that limit the rate of new connections (`connection_throttle_*`), and the size of a multiRead.
//!
//! **Not here**: enforcing them ([`corral_machine::requests::throttle`], [`corral_machine::clients::worker`]).

use super::Config;
use super::effective::EffectiveSettings;
use corral_machine::options::{MultiReadLimits, RandomRefusals, ThrottleOptions};
use std::time::Duration;

impl Config {
    pub(crate) fn multi_read_limits(&self) -> MultiReadLimits {
        let given = EffectiveSettings::new(self.settings.clone());
        let limit = |key| usize::try_from(given.int::<i64>(key)).ok().filter(|max| *max > 0).unwrap_or(usize::MAX);

        let mut limits = MultiReadLimits { ops: limit("multiRead.maxOps"), ..MultiReadLimits::DEFAULT };
        if given.get("multiRead.maxResponseBytes").is_some() {
            limits.bytes = limit("multiRead.maxResponseBytes");
            limits.keeper_bytes = limits.bytes;
        }
        limits
    }
}

/// `None` if the number of clients is not limited.
pub(super) fn throttle(given: &EffectiveSettings) -> Option<ThrottleOptions> {
    let number = |key: &str| given.int::<u32>(&format!("connection_throttle_{key}"));
    let fraction = |key: &str| given.fraction(&format!("connection_throttle_{key}"));

    let is_weighted = given.flag("connection_throttle_weight_enabled");
    let lowest = number("local_session_weight");
    let weight = |key: &str| if is_weighted { number(key).max(lowest) } else { 1 };
    let new_session = weight("global_session_weight");
    // As with Apache, the configured numbers of tokens are numbers of new sessions.
    let tokens = number("tokens").saturating_mul(new_session);

    let every_ms = u64::try_from(given.int::<i64>("connection_throttle_freeze_time")).ok();
    let random = every_ms.map(|every_ms| RandomRefusals {
        every: Duration::from_millis(every_ms),
        increase: fraction("drop_increase"),
        decrease: fraction("drop_decrease"),
        missing_max: (f64::from(tokens) * fraction("decrease_ratio")).round() as u32,
    });

    (tokens > 0).then(|| ThrottleOptions {
        tokens,
        refill: number("fill_count").saturating_mul(new_session),
        refill_every_ms: number("fill_time"),
        new_session,
        resumed_session: weight("renew_session_weight"),
        random,
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::standalone;
    use super::*;

    /// The throttle that these settings, each without `connection_throttle_`, lead to.
    fn with(settings: &str) -> Option<ThrottleOptions> {
        let lines = settings.split_whitespace().map(|setting| format!("connection_throttle_{setting}\n"));
        standalone(&lines.collect::<String>()).unwrap().0.throttle
    }

    #[test]
    fn connections_are_throttled_only_if_there_are_tokens() {
        assert_eq!((with(""), with("fill_count=5 freeze_time=10")), (None, None));
        let usual = ThrottleOptions {
            tokens: 200,
            refill: 1,
            refill_every_ms: 1,
            new_session: 1,
            resumed_session: 1,
            random: None,
        };
        assert_eq!(with("tokens=200"), Some(usual));
        let random =
            RandomRefusals { every: Duration::from_millis(50), increase: 0.02, decrease: 0.5, missing_max: 60 };
        assert_eq!(
            with("tokens=200 freeze_time=50 drop_decrease=0.5 decrease_ratio=0.3"),
            Some(ThrottleOptions { random: Some(random), ..usual })
        );
    }

    #[test]
    fn with_weights_the_tokens_are_enough_for_as_many_new_sessions() {
        let options = with("tokens=10 fill_count=2 weight_enabled=true").unwrap();
        assert_eq!((options.tokens, options.refill, options.new_session, options.resumed_session), (30, 6, 3, 2));
        let options = with("tokens=10 weight_enabled=true local_session_weight=4").unwrap();
        assert_eq!((options.tokens, options.new_session, options.resumed_session), (40, 4, 4));
    }
}
