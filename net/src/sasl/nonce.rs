//! Generates random nonces.
//!
//! **Not here**: their use. The exchange itself gets them passed in.

use rand::TryRng;
use rand::rngs::SysRng;

/// A number that nobody can guess. The length is that of Java's.
pub type Nonce = [u8; 30];

/// A new nonce, from the operating system. Panics if that has no random numbers.
pub fn fresh_nonce() -> Nonce {
    let mut nonce = Nonce::default();
    SysRng.try_fill_bytes(&mut nonce).expect("the operating system has random numbers");
    nonce
}
