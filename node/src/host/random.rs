//! Randomness from the operating system, for ids, secrets and names.

/// `N` unpredictable bytes. Panics if the kernel provides no randomness: continuing without it would produce guessable secrets.
#[must_use]
#[expect(
    clippy::expect_used,
    reason = "going on without randomness would make guessable keys; the kernel only refuses when it is broken"
)]
pub(crate) fn bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the kernel gives random bytes");
    bytes
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct SystemRandom;

impl waifud_control::ports::Random for SystemRandom {
    #[expect(clippy::expect_used, reason = "see `bytes`")]
    fn fill(&self, bytes: &mut [u8]) {
        getrandom::fill(bytes).expect("the kernel gives random bytes");
    }
}
