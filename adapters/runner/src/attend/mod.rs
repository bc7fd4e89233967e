//! The gateway's gRPC service: authenticates a runner and attaches its connection to a run.

mod connection;
mod order;
pub(crate) mod phases;
pub(crate) mod result;
mod storage;

use crate::inner::Inner;
use crate::{RUN_PROTOCOL, is_token, proto};
use adapter_contract::run_key::{RunKey, key_of};
use connection::Connection;
use futures::stream::BoxStream;
use proto::desk_says::Says as ToRunner;
use proto::runner_says::Says as FromRunner;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};

/// Timeout for Hello after a stream opens.
const HELLO_WITHIN: Duration = Duration::from_secs(10);
/// Capacity of the outgoing message queue.
const QUEUE: usize = 8;
/// The longest name of a runner's instance.
const INSTANCE_BYTES_MAX: usize = 64;

/// The gRPC service.
pub(super) struct GatewayService(pub Arc<Inner>);

type Sender = mpsc::Sender<Result<proto::DeskSays, Status>>;

fn to_message(message: ToRunner) -> Result<proto::DeskSays, Status> {
    Ok(proto::DeskSays { says: Some(message) })
}

#[tonic::async_trait]
impl proto::run_desk_server::RunDesk for GatewayService {
    type AttendStream = BoxStream<'static, Result<proto::DeskSays, Status>>;

    async fn attend(
        &self,
        request: Request<Streaming<proto::RunnerSays>>,
    ) -> Result<Response<Self::AttendStream>, Status> {
        let given =
            request.metadata().get("authorization").and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let given = given.ok_or_else(|| Status::unauthenticated("expected a bearer token"))?.to_owned();
        let mut inbound = request.into_inner();
        let first = tokio::time::timeout(HELLO_WITHIN, inbound.message())
            .await
            .map_err(|_| Status::deadline_exceeded("expected Hello within 10 s"))??;
        let Some(FromRunner::Hello(hello)) = first.and_then(|first| first.says) else {
            return Err(Status::invalid_argument("expected Hello first"));
        };
        // An unknown run and a wrong token get the same response.
        if !is_token(&self.0.secret, &hello.run, &given) {
            return Err(Status::unauthenticated("the token is not for this run"));
        }
        if hello.protocol != RUN_PROTOCOL {
            return Err(Status::failed_precondition(format!("protocol {}: expected {RUN_PROTOCOL}", hello.protocol)));
        }
        let key = key_of(&hello.run).ok_or_else(|| Status::invalid_argument("run: expected TASK-FENCE"))?;
        if hello.instance.is_empty() || hello.instance.len() > INSTANCE_BYTES_MAX {
            return Err(Status::invalid_argument("instance: expected 1 to 64 bytes"));
        }
        static CONNECTIONS: AtomicU64 = AtomicU64::new(1);
        let number = CONNECTIONS.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = mpsc::channel(QUEUE);
        match self.0.attach(&key, &hello, number) {
            Ok(attachment) => {
                let connection = Connection::new(Arc::clone(&self.0), key, number, sender, hello);
                tokio::spawn(connection.serve(inbound, attachment));
            }
            Err(why) => {
                let _ = sender.try_send(to_message(ToRunner::NotWanted(proto::NotWanted { why: why.to_owned() })));
            }
        }
        let outbound = futures::stream::unfold(receiver, |mut receiver| async move {
            receiver.recv().await.map(|message| (message, receiver))
        });
        Ok(Response::new(Box::pin(outbound)))
    }
}

/// Logs a disk error and returns a status on which the runner reconnects.
fn disk_failure(key: &RunKey, error: &io::Error) -> Status {
    tracing::warn!(run = %key.task, %error, "runner gateway disk I/O failed");
    Status::unavailable(format!("runner gateway disk I/O failed: {error}"))
}

/// Runs `work`, which blocks on the disk, on a thread of its own.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Status::internal(error.to_string()))
}
