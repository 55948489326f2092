//! A simulated process: a runtime of its own, so that a crash ends all its tasks at once.
//!
//! The product works on files in tokio's blocking threads. Here there is one such thread, and it runs only while the runtime has
//! nothing else to do, and waits for it. So the order of all work follows from the seed.

use parking_lot::{Condvar, Mutex};
use std::{io, sync::Arc, time::Duration};
use tokio::{
    runtime::{Builder, Handle, Runtime},
    sync::Notify,
};

#[derive(Debug)]
pub(super) struct Process {
    runtime: Option<Runtime>,
    handle: Handle,
    turns: Arc<Turns>,
}

#[derive(Debug, Default)]
struct Turns {
    state: Mutex<State>,
    changed: Condvar,
    alarm: Notify,
}

#[derive(Debug, Default)]
struct State {
    thread: Thread,
    /// After how many more turns of the thread the alarm goes off.
    alarm_in: Option<u64>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Thread {
    #[default]
    Absent,
    Waiting,
    Running,
}

impl Turns {
    fn set(&self, thread: Thread) {
        self.state.lock().thread = thread;
        self.changed.notify_all();
    }

    fn wait_for(&self, thread: Thread) {
        self.changed.wait_while(&mut self.state.lock(), |state| state.thread != thread);
    }

    /// Lets the thread do all that is queued, and end.
    fn give_turn(&self) {
        if self.state.lock().thread == Thread::Absent {
            return;
        }
        self.set(Thread::Running);
        self.wait_for(Thread::Absent);
        let alarm_in = &mut self.state.lock().alarm_in;
        if *alarm_in == Some(0) {
            self.alarm.notify_one();
        }
        *alarm_in = alarm_in.and_then(|turns| turns.checked_sub(1));
    }
}

impl Process {
    pub(super) fn new() -> io::Result<Self> {
        let turns = Arc::new(Turns::default());
        let hook = |hook: fn(&Turns)| {
            let turns = Arc::clone(&turns);
            move || hook(&turns)
        };
        // Only this hook is called before the thread exists.
        let announce = hook(|turns| turns.set(Thread::Waiting));
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .max_blocking_threads(1)
            .thread_keep_alive(Duration::ZERO)
            .thread_name_fn(move || {
                announce();
                "files".to_owned()
            })
            .on_thread_start(hook(|turns| turns.wait_for(Thread::Running)))
            .on_thread_stop(hook(|turns| turns.set(Thread::Absent)))
            .on_thread_park(hook(Turns::give_turn))
            .build()?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime), turns })
    }

    pub(super) const fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Interrupts [`Self::run`] after so many more accesses to files.
    pub(super) fn set_alarm(&self, accesses: Option<u64>) {
        self.turns.state.lock().alarm_in = accesses;
    }

    /// Runs all tasks until `work` is done. None if the alarm went off before.
    pub(super) fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.runtime.as_ref()?.block_on(async {
            tokio::select! {
                biased;
                () = self.turns.alarm.notified() => None,
                done = work => Some(done),
            }
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Dropping the runtime would wait for the thread, which waits for its turn.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
        self.turns.give_turn();
    }
}
