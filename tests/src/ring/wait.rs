//! Waiting until a node has done something.
//!
//! Nodes work in the background, and a busy machine delays that work by any amount. So a test never sleeps and never
//! chooses a deadline. It names the state that it needs, and gets the value that showed it:
//!
//! ```ignore
//! ring.wait_for_state(0, &id, "running").await;
//! ring.wait_for(1, "/v1/registry", has("/pending", 0)).await;
//! let page = ring.wait_for(0, "/v1/receipts", |page| items(page).len() == 2).await;
//! ring.wait_for_output(0, "alert list", "store_full").await;
//! ring.wait_until("the file is gone", || async { !file.exists() }).await;
//! ```
//!
//! These panic after [`WAIT_TIMEOUT`], or at once if a node has exited that the test did not stop. The message has the
//! line that waited, the last value seen and the end of each node's log.
//!
//! All are loops around [`Wait::pause`]. Code that returns errors, or that waits without a [`Ring`], uses [`Wait`]
//! itself or [`until`].

use super::{Ring, command};
use anyhow::bail;
use futures::future::LocalBoxFuture;
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;
use node_lab::process::NodeProcess;
use serde_json::Value;
use std::fmt::Debug;
use std::panic::Location;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The deadline of every wait and request. Only a hang reaches it, however busy the machine is.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(180);

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(400);

static IS_PROMPT: AtomicBool = AtomicBool::new(false);

/// Keeps the shortest pause in this process, for benchmarks that measure how long a wait takes.
pub fn poll_promptly() {
    IS_PROMPT.store(true, Ordering::Relaxed);
}

/// The pacing and the deadline of one polling loop.
#[derive(Debug)]
pub struct Wait<'a> {
    what: String,
    nodes: &'a [NodeProcess],
    limit: Duration,
    began: Instant,
    check_began: Instant,
}

impl<'a> Wait<'a> {
    /// Begins to wait for `what`, which needs those of `nodes` that are running.
    pub fn new(what: &str, nodes: &'a [NodeProcess]) -> Self {
        let now = Instant::now();
        Self { what: what.to_owned(), nodes, limit: WAIT_TIMEOUT, began: now, check_began: now }
    }

    /// Replaces the deadline, for work whose duration grows with its size.
    #[must_use]
    pub fn at_most(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    /// Sleeps until the next check is due. `seen` is what the last check found.
    ///
    /// # Errors
    /// Fails if the deadline has passed or a node has exited.
    pub async fn pause(&mut self, seen: &str) -> anyhow::Result<()> {
        if let Some(cause) = self.cause_of_failure() {
            let logs: String =
                self.nodes.iter().map(|node| format!("\n--- {}\n{}", node.log.display(), node.last_words())).collect();
            bail!("{cause} while waiting for: {}\nlast seen: {seen}{logs}", self.what);
        }

        // Checks cost CPU time that the nodes need, so a long wait or an expensive check gets a longer pause.
        let pause = (self.began.elapsed() / 10).max(3 * self.check_began.elapsed());
        let longest = if IS_PROMPT.load(Ordering::Relaxed) { PAUSE_MIN } else { PAUSE_MAX };
        tokio::time::sleep(pause.clamp(PAUSE_MIN, longest)).await;

        self.check_began = Instant::now();
        Ok(())
    }

    fn cause_of_failure(&self) -> Option<String> {
        for node in self.nodes {
            if let Some(status) = unnoticed_exit(node) {
                return Some(format!("{} exited ({status:?})", node.region));
            }
        }

        (self.began.elapsed() > self.limit).then(|| format!("timed out after {:?}", self.limit))
    }

    async fn pause_or_panic(&mut self, seen: &str) {
        if let Err(error) = self.pause(seen).await {
            panic!("{error}");
        }
    }
}

/// How a node ended, unless its owner has already collected that. Leaves the status for the owner to collect.
fn unnoticed_exit(node: &NodeProcess) -> Option<WaitStatus> {
    let pid = Pid::from_raw(node.pid()?.cast_signed());
    let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
    waitid(Id::Pid(pid), flags).ok().filter(|status| *status != WaitStatus::StillAlive)
}

/// Polls until `condition` is true. Fails after `limit`. For benchmarks, and for servers that are not nodes.
pub async fn until<F: Future<Output = bool>>(limit: Duration, mut condition: impl FnMut() -> F) -> anyhow::Result<()> {
    let mut wait = Wait::new("a condition", &[]).at_most(limit);
    while !condition().await {
        wait.pause("false").await?;
    }
    Ok(())
}

/// The condition that a response has `wanted` at the JSON pointer `field`.
pub fn has(field: &str, wanted: impl Into<Value>) -> impl Fn(&Value) -> bool {
    let wanted: Value = wanted.into();
    move |response| response.pointer(field) == Some(&wanted)
}

/// The condition that a response, as compact JSON, contains `text`.
pub fn contains(text: &str) -> impl Fn(&Value) -> bool {
    move |response| response.to_string().contains(text)
}

// The generic functions only box their argument, so that the loops are compiled once and not for each of their callers.
impl Ring {
    /// Waits until `GET path` at node `at` succeeds and satisfies `condition`, and returns that response. The node may
    /// still be starting.
    #[track_caller]
    pub fn wait_for<'a>(
        &'a self,
        at: usize,
        path: &str,
        condition: impl Fn(&Value) -> bool + 'a,
    ) -> LocalBoxFuture<'a, Value> {
        self.poll_route(at, path.to_owned(), Box::new(condition))
    }

    /// Waits until node `at` shows the task `id` in `state`, and returns the task.
    #[track_caller]
    pub fn wait_for_state(&self, at: usize, id: &str, state: &str) -> LocalBoxFuture<'_, Value> {
        self.wait_for(at, &format!("/v1/tasks/{id}"), has("/state", state.to_owned()))
    }

    /// Repeats a command at node `at` until either of its streams contains `text`, and returns both. `line` is split at
    /// spaces.
    #[track_caller]
    pub fn wait_for_output<'a>(&'a self, at: usize, line: &'a str, text: &'a str) -> LocalBoxFuture<'a, String> {
        let mut wait = self.begin_wait(&format!("{text:?} from `causeway {line}` at r{at}"));
        Box::pin(async move {
            let arguments: Vec<&str> = line.split(' ').collect();
            let mut command = command(&self.nodes[at].data_dir, &arguments).expect("the program is built");

            loop {
                let output = command.output().expect("the program starts");
                let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
                if printed.contains(text) {
                    return printed;
                }
                wait.pause_or_panic(&printed).await;
            }
        })
    }

    /// Repeats `read` until its value satisfies `condition`, and returns that value.
    #[track_caller]
    pub fn wait_for_value<T: Debug>(
        &self,
        what: &str,
        read: impl AsyncFn() -> T,
        condition: impl Fn(&T) -> bool,
    ) -> impl Future<Output = T> {
        let mut wait = self.begin_wait(what);
        async move {
            loop {
                let value = read().await;
                if condition(&value) {
                    return value;
                }
                wait.pause_or_panic(&format!("{value:?}")).await;
            }
        }
    }

    /// Waits until `condition` is true. Prefer the other forms, whose failures show what they saw.
    #[track_caller]
    pub fn wait_until<'a, F: Future<Output = bool> + 'a>(
        &'a self,
        what: &str,
        mut condition: impl FnMut() -> F + 'a,
    ) -> LocalBoxFuture<'a, ()> {
        poll_condition(self.begin_wait(what), Box::new(move || Box::pin(condition())))
    }

    /// Waits until node `at` exits by itself, and returns the end of its log.
    pub async fn wait_for_exit(&mut self, at: usize) -> String {
        let node = &mut self.nodes[at];
        let mut wait = Wait::new(&format!("the exit of {}", node.region), &[]);
        while node.ended().expect("the node is a child process").is_none() {
            wait.pause_or_panic(&node.last_words()).await;
        }
        node.last_words()
    }

    #[track_caller]
    fn begin_wait(&self, what: &str) -> Wait<'_> {
        Wait::new(&format!("{what} ({})", Location::caller()), &self.nodes)
    }

    #[track_caller]
    fn poll_route<'a>(&'a self, at: usize, path: String, condition: Condition<'a>) -> LocalBoxFuture<'a, Value> {
        let mut wait = self.begin_wait(&format!("{path} at r{at}"));
        Box::pin(async move {
            loop {
                let seen = match self.get(at, &path).await {
                    Ok(response) if condition(&response) => return response,
                    Ok(response) => response.to_string(),
                    Err(error) => format!("{error:#}"),
                };
                wait.pause_or_panic(&seen).await;
            }
        })
    }
}

type Condition<'a> = Box<dyn Fn(&Value) -> bool + 'a>;
type Check<'a> = Box<dyn FnMut() -> LocalBoxFuture<'a, bool> + 'a>;

fn poll_condition<'a>(mut wait: Wait<'a>, mut check: Check<'a>) -> LocalBoxFuture<'a, ()> {
    Box::pin(async move {
        while !check().await {
            wait.pause_or_panic("false").await;
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[tokio::test]
    async fn a_wait_ends_when_a_node_exits_and_shows_its_log() {
        let folder = tempfile::tempdir().unwrap();
        // `echo` prints the node's arguments and exits.
        let mut nodes = [NodeProcess::new(Path::new("echo"), "r0", &folder.path().join("r0"), Path::new("r0.toml"))];
        nodes[0].start().unwrap();

        let mut wait = Wait::new("a leader", &nodes);
        let message = loop {
            if let Err(error) = wait.pause("no leader").await {
                break error.to_string();
            }
        };

        for part in ["r0 exited", "waiting for: a leader", "last seen: no leader", "node --config r0.toml"] {
            assert!(message.contains(part), "{message}");
        }
        assert!(nodes[0].ended().unwrap().is_some());
    }

    #[tokio::test]
    async fn a_wait_ends_at_its_deadline() {
        let error = until(Duration::ZERO, || async { false }).await.unwrap_err();
        assert!(error.to_string().starts_with("timed out"), "{error}");
    }
}
