//! Workers: threads that serve connections, each with a readiness loop of its own.
//!
//! Each is a runtime with one thread. It is of tokio's multi-thread kind, since only that can move its loop to another thread when a
//! slow script holds this one ([`step_aside`]).

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use redoubt_engine::scripts::STACK_BYTES;
use tokio::runtime::{Builder, Handle, RuntimeFlavor};

use crate::fault;

/// The number of tasks that a worker runs before it asks the kernel for more, although others are still ready. The runtime's
/// queue holds 256 tasks, and those beyond it run only when it is empty. So a worker that asked sooner would serve some clients
/// again and again, while the others wait.
const TASKS_PER_ROUND: u32 = 1 << 16;

/// The threads that serve connections. They live as long as the process.
#[derive(Debug)]
pub struct Workers {
    handles: Vec<Handle>,
    next: AtomicUsize,
}

impl Workers {
    /// Starts `count` threads. From then on, panics on any thread are logged.
    pub fn start(count: usize) -> io::Result<Workers> {
        fault::log_panics();
        let mut handles = Vec::with_capacity(count);
        for number in 0..count {
            let runtime = Builder::new_multi_thread()
                .worker_threads(1)
                .event_interval(TASKS_PER_ROUND)
                .thread_name(format!("io-{number}"))
                .thread_stack_size(STACK_BYTES)
                .on_thread_park(move || {
                    READY.set(0);
                    if number == 0 {
                        FIRST_THREAD.store(THREAD.with(|id| *id), Ordering::Relaxed);
                    }
                })
                .enable_all()
                .build()?;
            handles.push(runtime.handle().clone());
            std::mem::forget(runtime);
        }
        Ok(Workers { handles, next: AtomicUsize::new(0) })
    }

    /// The runtime of the first worker thread.
    pub fn first(&self) -> &Handle {
        &self.handles[0]
    }

    /// The runtimes of all worker threads.
    pub fn all(&self) -> &[Handle] {
        &self.handles
    }

    /// Runs `connection` on the next worker in turn. It must register its socket itself, since
    /// a socket belongs to the loop of the thread that first polls it.
    pub fn spawn(&self, connection: impl Future<Output = ()> + Send + 'static) {
        let turn = self.next.fetch_add(1, Ordering::Relaxed);
        self.handles[turn % self.handles.len()].spawn(connection);
    }
}

/// The kernel's id of the thread that runs the first worker, or 0.
static FIRST_THREAD: AtomicI32 = AtomicI32::new(0);

/// The kernel and user time of the first worker in µs, if another thread asks. INFO shows it as the main thread's.
pub fn time_of_first() -> Option<(u64, u64)> {
    /// Linux counts in hundredths of a second here, whatever its timer does.
    const TICK_US: u64 = 10_000;
    let first = Some(FIRST_THREAD.load(Ordering::Relaxed)).filter(|first| THREAD.with(|id| id != first))?;
    let stat = std::fs::read_to_string(format!("/proc/self/task/{first}/stat")).ok()?;
    let field = |number: usize| stat.rsplit_once(") ")?.1.split(' ').nth(number - 3)?.parse::<u64>().ok();
    Some((field(15)? * TICK_US, field(14)? * TICK_US))
}

/// The worker that this thread belongs to.
pub fn current() -> Option<Handle> {
    Handle::try_current().ok().filter(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

/// Runs work that may take long. On a worker, its other connections continue meanwhile on another thread.
pub fn step_aside<T>(work: impl FnOnce() -> T) -> T {
    if current().is_some() { tokio::task::block_in_place(work) } else { work() }
}

/// Runs blocking work on a thread of the pool.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(fault) => std::panic::resume_unwind(fault.into_panic()),
    }
}

thread_local! {
    static THREAD: i32 = nix::unistd::gettid().as_raw();
    /// The address of the [`Noting`] that this thread has woken last, until its task has run.
    static LAST_WOKEN: Cell<usize> = const { Cell::new(0) };
    /// The approximate number of tasks that this thread has woken and that have not run yet.
    static READY: Cell<usize> = const { Cell::new(0) };
}

/// A task's waker that records when it is used.
struct Noting(Waker);

impl Wake for Noting {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        LAST_WOKEN.set(Arc::as_ptr(self).addr());
        READY.set(READY.get() + 1);
        self.0.wake_by_ref();
    }
}

/// Makes the whole `work` of a task run in the order in which tasks are woken, so that commands of different clients
/// run as they arrived. A multi-thread runtime lets the task that was woken last go first; that task goes to the end of
/// the queue here.
pub fn in_order<F: Future>(mut work: Pin<&mut F>) -> impl Future<Output = F::Output> {
    let mut own = None;
    poll_fn(move |cx| {
        let (address, waker) = own.get_or_insert_with(|| {
            let noting = Arc::new(Noting(cx.waker().clone()));
            (Arc::as_ptr(&noting).addr(), Waker::from(noting))
        });
        if LAST_WOKEN.replace(0) == *address && READY.get() > 1 {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        READY.set(READY.get().saturating_sub(1));
        work.as_mut().poll(&mut Context::from_waker(waker))
    })
}

/// The approximate number of this worker's other connections that have something to do.
pub fn others_ready() -> usize {
    READY.get()
}

/// Yields to the tasks that are ready now. Unlike `yield_now` it does not ask the kernel for more.
pub async fn queue_again() {
    let mut has_queued = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_queued, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_busy_connections_than_the_runtimes_queue_holds_are_served_in_turn() {
        const CLIENTS: usize = 600;
        let (workers, (tell, told)) = (Workers::start(1).unwrap(), std::sync::mpsc::channel());
        let start = Arc::new(tokio::sync::Barrier::new(CLIENTS));
        for client in 0..CLIENTS {
            let (tell, start) = (tell.clone(), start.clone());
            // Each socket sends to itself, so its next request is there as soon as the worker asks the kernel.
            workers.spawn(async move {
                let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
                socket.connect(socket.local_addr().unwrap()).await.unwrap();
                start.wait().await;
                while tell.send(client).is_ok() {
                    assert!(socket.try_recv(&mut [0]).is_err());
                    socket.send(&[0]).await.unwrap();
                    socket.recv(&mut [0]).await.unwrap();
                }
            });
        }
        let mut turns = [0; CLIENTS];
        told.iter().take(20 * CLIENTS).for_each(|client| turns[client] += 1);
        assert!(turns.iter().all(|turns| (17..=23).contains(turns)), "{turns:?}");
    }

    #[test]
    fn the_task_that_is_woken_last_does_not_overtake_the_others() {
        let runtime = Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (tell, told) = std::sync::mpsc::channel();
        let wakers = [0, 1, 2].map(|number| {
            let ((wake, woken), tell) = (tokio::sync::oneshot::channel::<()>(), tell.clone());
            runtime.spawn(async move {
                tell.send(number).unwrap();
                in_order(std::pin::pin!(woken)).await.unwrap();
                tell.send(number).unwrap();
            });
            told.recv().unwrap();
            wake
        });
        runtime.spawn(async { wakers.map(|wake| wake.send(())) });
        assert_eq!(told.iter().take(3).collect::<Vec<i32>>(), [0, 1, 2]);
    }
}
