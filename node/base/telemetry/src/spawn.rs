//! Spawning of short-lived work.
//!
//! tokio compiles its task machinery again for each type of future or closure that is spawned. The functions here box
//! the work and its output, so that all callers share one instance, at the cost of a few allocations. They supervise
//! nothing: a task that lasts belongs in [`crate::background`].

use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::task::{JoinError, JoinHandle};

type AnyOutput = Box<dyn Any + Send>;

/// Yields the output of a task. As with a [`JoinHandle`], the task continues if this is dropped.
pub struct Spawned<T> {
    handle: JoinHandle<AnyOutput>,
    output: PhantomData<fn() -> T>,
}

impl<T: 'static> Future for Spawned<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let output = ready!(self.handle.poll_unpin(context))?;
        Poll::Ready(Ok(*output.downcast::<T>().expect("the task was spawned with this type of output")))
    }
}

/// Like [`tokio::spawn`].
pub fn spawn_task<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> Spawned<T> {
    // Boxed first, because the async block would hold a large future twice.
    let task: BoxFuture<'static, T> = Box::pin(task);
    Spawned { handle: spawn_boxed(erase_output(task)), output: PhantomData }
}

/// Like [`tokio::task::spawn_blocking`].
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Spawned<T> {
    let handle = spawn_boxed_blocking(Box::new(move || Box::new(work()) as AnyOutput));
    Spawned { handle, output: PhantomData }
}

fn erase_output<T: Send + 'static>(task: BoxFuture<'static, T>) -> BoxFuture<'static, AnyOutput> {
    Box::pin(async move { Box::new(task.await) as AnyOutput })
}

#[inline(never)]
fn spawn_boxed(task: BoxFuture<'static, AnyOutput>) -> JoinHandle<AnyOutput> {
    tokio::spawn(task)
}

#[inline(never)]
fn spawn_boxed_blocking(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> JoinHandle<AnyOutput> {
    tokio::task::spawn_blocking(work)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn outputs_and_panics_reach_the_caller() {
        assert_eq!(spawn_task(async { 7 }).await.unwrap(), 7);
        assert_eq!(spawn_blocking(|| "done").await.unwrap(), "done");

        assert!(spawn_task::<()>(async { panic!("a bug") }).await.unwrap_err().is_panic());
        assert!(spawn_blocking::<()>(|| panic!("a bug")).await.unwrap_err().is_panic());
    }

    #[tokio::test]
    async fn a_task_runs_although_its_handle_is_dropped() {
        let (sender, receiver) = oneshot::channel();
        spawn_task(async move { sender.send(7) });

        assert_eq!(receiver.await, Ok(7));
    }
}
