//! Limits how many sessions clients may open or resume in a given time (Apache's `BlueThrottle`).
//!
//! Each handshake takes tokens from a bucket, which is refilled at a fixed rate. So a short burst passes, and the
//! average rate is bounded.
//!
//! A bucket alone is unfair when too many clients connect all the time: those that always come right after a refill
//! take every token. So the throttle can also refuse handshakes at random, whatever the bucket holds. The share of
//! those grows while the bucket is empty, and shrinks while it is nearly full.
//!
//! **Invariant**: within any period, no more tokens are taken than the bucket holds plus those that were refilled.
//!
//! **Not here**: what happens to a client that is refused ([`crate::replica`] closes its connection).

use crate::options::{RandomRefusals, ThrottleOptions};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::time::Duration;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ThrottleState {
    pub refused: u64,
    /// The tokens that were missing in the bucket after the last handshake.
    pub missing: u32,
    /// The share of handshakes that are refused at random.
    pub random_share: f64,
}

#[derive(Debug)]
pub struct Throttle {
    options: ThrottleOptions,
    tokens: u32,
    refilled_ms: u64,
    random_share: f64,
    share_changed: Duration,
    random: SmallRng,
    refused: u64,
}

impl Throttle {
    /// A throttle with a full bucket.
    pub fn new(options: ThrottleOptions, seed: u64, now: Duration) -> Throttle {
        Throttle {
            options,
            tokens: options.tokens,
            refilled_ms: now.as_millis() as u64,
            random_share: 0.0,
            share_changed: now,
            random: SmallRng::seed_from_u64(seed),
            refused: 0,
        }
    }

    /// Returns true if a client may open a new session now, or resume its session (`is_resumed`). If so, its tokens
    /// are taken.
    pub fn admits(&mut self, is_resumed: bool, now: Duration) -> bool {
        let ThrottleOptions { tokens: max, new_session, resumed_session, .. } = self.options;
        let weight = if is_resumed { resumed_session } else { new_session };
        // A client that needs more tokens than the bucket can hold would never be admitted.
        let cost = weight.min(max);

        self.refill(now);
        if self.refuses_at_random(cost, now) || cost > self.tokens {
            self.refused += 1;
            return false;
        }

        self.tokens -= cost;
        true
    }

    fn refill(&mut self, now: Duration) {
        let ThrottleOptions { tokens: max, refill, refill_every_ms, .. } = self.options;
        let every_ms = u64::from(refill_every_ms);
        let refills = (now.as_millis() as u64).saturating_sub(self.refilled_ms) / every_ms;
        self.refilled_ms += refills * every_ms;

        let tokens = refills.saturating_mul(refill.into()).saturating_add(self.tokens.into());
        self.tokens = tokens.min(max.into()) as u32;
    }

    /// Changes the share if it is time for that, and draws whether this handshake belongs to it.
    fn refuses_at_random(&mut self, cost: u32, now: Duration) -> bool {
        let Some(RandomRefusals { every, increase, decrease, missing_max }) = self.options.random else { return false };
        if now.saturating_sub(self.share_changed) >= every {
            self.share_changed = now;
            if self.tokens < cost {
                self.random_share = (self.random_share + increase).min(1.0);
            } else if self.options.tokens - self.tokens <= missing_max {
                self.random_share = (self.random_share - decrease).max(0.0);
            }
        }

        self.random.random::<f64>() < self.random_share
    }

    pub fn state(&self) -> ThrottleState {
        let Throttle { refused, random_share, .. } = *self;
        ThrottleState { refused, missing: self.options.tokens - self.tokens, random_share }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const OPTIONS: ThrottleOptions = ThrottleOptions {
        tokens: 10,
        refill: 2,
        refill_every_ms: 100,
        new_session: 1,
        resumed_session: 1,
        random: None,
    };

    const RANDOM: RandomRefusals =
        RandomRefusals { every: Duration::from_millis(10), increase: 0.02, decrease: 0.002, missing_max: 0 };

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// How many of `count` new sessions are admitted at the same time.
    fn admitted(throttle: &mut Throttle, count: usize, now: Duration) -> usize {
        let mut admitted = 0;
        for _ in 0..count {
            if throttle.admits(false, now) {
                admitted += 1;
            }
        }
        admitted
    }

    #[test]
    fn a_burst_takes_the_bucket_and_then_the_refill_sets_the_rate() {
        let mut throttle = Throttle::new(OPTIONS, 1, ms(1000));
        assert_eq!(admitted(&mut throttle, 50, ms(1000)), 10);
        assert_eq!(throttle.state(), ThrottleState { refused: 40, missing: 10, random_share: 0.0 });
        assert_eq!([1099, 1100, 1199, 1250].map(|at| admitted(&mut throttle, 50, ms(at))), [0, 2, 0, 2]);
        // The time since the last refill is not lost.
        assert_eq!(admitted(&mut throttle, 50, ms(1300)), 2);
        assert_eq!(admitted(&mut throttle, 50, ms(1 << 45)), 10, "the bucket does not hold more");
    }

    #[test]
    fn kinds_of_sessions_take_different_numbers_of_tokens() {
        let options = ThrottleOptions { new_session: 3, resumed_session: 2, ..OPTIONS };
        let mut throttle = Throttle::new(options, 1, ms(0));
        assert_eq!([false, true, false, true].map(|is_resumed| throttle.admits(is_resumed, ms(0))), [true; 4]);
        assert!(!throttle.admits(true, ms(0)));
        let mut small = Throttle::new(ThrottleOptions { tokens: 2, ..options }, 1, ms(0));
        assert!(small.admits(false, ms(0)), "a full bucket is always enough");
    }

    #[test]
    fn the_random_share_grows_under_constant_load_and_shrinks_after_it() {
        let mut throttle = Throttle::new(ThrottleOptions { random: Some(RANDOM), ..OPTIONS }, 1, ms(0));
        // The bucket gets 20 tokens a second, and 1000 clients a second want one.
        let early = (0..10_000).filter(|at| throttle.admits(false, ms(*at))).count();
        let late = (10_000..20_000).filter(|at| throttle.admits(false, ms(*at))).count();
        let share = throttle.state().random_share;
        assert!(share > 0.9, "{share} {early} {late}");
        assert!(share < 1.0, "{share} {early} {late}");
        assert!(early > 100, "{share} {early} {late}");
        assert!(late > 100, "{share} {early} {late}");
        for second in 20..1020 {
            throttle.admits(false, ms(second * 1000));
        }
        assert_eq!(throttle.state().random_share, 0.0);
    }

    proptest! {
        #[test]
        fn no_more_tokens_are_taken_than_there_were(
            tokens in 1..50u32,
            refill in 0..20u32,
            refill_every_ms in 1..300u32,
            weights in (1..5u32, 1..5u32),
            is_random: bool,
            handshakes in prop::collection::vec((0..200u64, any::<bool>()), 1..300),
        ) {
            let new_session = weights.0.min(tokens);
            let resumed_session = weights.1.min(tokens);
            let random = is_random.then_some(RANDOM);
            let options = ThrottleOptions { tokens, refill, refill_every_ms, new_session, resumed_session, random };
            let mut throttle = Throttle::new(options, 7, ms(0));
            let mut now = 0;
            let mut taken = 0;
            let mut refused = 0;
            for (pause, is_resumed) in handshakes {
                now += pause;
                if throttle.admits(is_resumed, ms(now)) {
                    taken += u64::from(if is_resumed { resumed_session } else { new_session });
                } else {
                    refused += 1;
                }
                let refilled = now / u64::from(refill_every_ms) * u64::from(refill);
                prop_assert!(taken <= u64::from(tokens) + refilled);
                prop_assert_eq!(throttle.state().refused, refused);
            }
        }
    }
}
