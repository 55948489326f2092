//! The tokio runtime for openraft, with a random number generator that a simulation can seed, and with adjusted
//! timers.
//!
//! openraft gets the randomness for election timeouts from its runtime. Real nodes use the operating system's; a
//! simulation calls [`seed`] on its only thread, and the same seed gives the same elections.

use futures::future::{self, Either, Ready};
use openraft::{AsyncRuntime, Instant as _, OptionalSend, TokioRuntime};
use rand::{Rng, SeedableRng, TryRng, rngs::StdRng};
use std::{
    cell::{Cell, RefCell},
    future::Future,
    time::Duration,
};

/// Waits up to this end immediately. tokio's timers have a resolution of a millisecond, and openraft waits for a
/// microsecond to collect finished disk writes. Each such wait would delay a commit by two milliseconds.
const AT_ONCE: Duration = Duration::from_micros(1);

/// A timer that is switched on again may be that close to its next check by chance. Under a paused clock it would stay so for
/// ever, so the same moment is skipped only this often in a row.
const AT_ONCE_MAX: u32 = 1_000;

/// All other relative waits are longer by this time. There is only one: a voter without a leader checks its election timer
/// five times per heartbeat (every 20 ms with our settings), for as long as the quorum is lost. Its checks are on a fixed
/// grid that the delay does not shift, so now only every third one takes place.
const LONGER: Duration = Duration::from_millis(50);

/// The shortest timeout for an answer. openraft allows one heartbeat interval for the answer to a heartbeat, and the
/// shortest election timeout for a vote, which would be too short for slow connections. The actual time limit is set
/// by the [network](super::network) and is slightly shorter than this.
const CUT_OFF: Duration = Duration::from_secs(3);

thread_local! {
    static SEEDED: RefCell<Option<StdRng>> = const { RefCell::new(None) };
    /// The last deadline that was skipped, and how often.
    static SKIPPED: Cell<Option<(<TokioRuntime as AsyncRuntime>::Instant, u32)>> = const { Cell::new(None) };
}

/// Makes all random numbers that consensus draws on this thread follow from `seed`. For simulation.
pub fn seed(seed: u64) {
    SEEDED.with_borrow_mut(|rng| *rng = Some(StdRng::seed_from_u64(seed)));
}

/// This thread's generator: the seeded one, or the operating system's.
#[derive(Debug)]
pub(crate) struct Random;

impl Random {
    fn with<T>(draw: impl FnOnce(&mut dyn Rng) -> T) -> T {
        SEEDED.with_borrow_mut(|rng| match rng {
            Some(rng) => draw(rng),
            None => draw(&mut rand::rng()),
        })
    }
}

impl TryRng for Random {
    type Error = !;

    fn try_next_u32(&mut self) -> Result<u32, !> {
        Ok(Self::with(|rng| rng.next_u32()))
    }

    fn try_next_u64(&mut self) -> Result<u64, !> {
        Ok(Self::with(|rng| rng.next_u64()))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), !> {
        Self::with(|rng| rng.fill_bytes(bytes));
        Ok(())
    }
}

/// [`TokioRuntime`] with our random numbers and timers.
#[derive(Debug)]
pub(crate) struct Runtime(TokioRuntime);

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = Either<Ready<()>, <TokioRuntime as AsyncRuntime>::Sleep>;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = Random;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        TokioRuntime::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Either::Right(TokioRuntime::sleep(duration))
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        if deadline <= Self::Instant::now() + AT_ONCE {
            let times = SKIPPED.get().filter(|(last, _)| *last == deadline).map_or(0, |(_, times)| times);
            SKIPPED.set((times < AT_ONCE_MAX).then_some((deadline, times + 1)));
            if times < AT_ONCE_MAX {
                return Either::Left(future::ready(()));
            }
        }
        Either::Right(TokioRuntime::sleep_until(deadline + LONGER))
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration.max(CUT_OFF), future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(error)
    }

    fn thread_rng() -> Random {
        Random
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timer_that_is_nearly_due_lets_a_paused_clock_advance() {
        let deadline = <Runtime as AsyncRuntime>::Instant::now() + AT_ONCE;
        for _ in 0..=AT_ONCE_MAX {
            assert!(<Runtime as AsyncRuntime>::Instant::now() < deadline);
            Runtime::sleep_until(deadline).await;
        }
        assert!(<Runtime as AsyncRuntime>::Instant::now() > deadline);
    }

    #[test]
    fn same_seed_gives_same_numbers() {
        let draw = || std::array::from_fn::<_, 8, _>(|_| Random.try_next_u64().unwrap());
        seed(7);
        let first = draw();
        seed(7);
        assert_eq!(draw(), first);
        seed(8);
        assert_ne!(draw(), first);
    }
}
