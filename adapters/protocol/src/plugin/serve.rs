//! A plugin's `main`: listens on the node's socket until the node exits, or dials out.

use super::Backend;
use super::dial::{Dial, dial_out};
use super::server::{STOP_WITHIN, ServePluginError, builder, server};
use crate::wire::SOCKET_VARIABLE;
use futures::future::BoxFuture;
use std::ffi::OsString;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::net::UnixListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// The complete `main` of a plugin. Serves the node that started it, or dials a node if given `--dial`.
pub fn main(backend: impl Backend) -> ExitCode {
    main_with(backend, std::env::args_os().skip(1))
}

/// Like [`main`], for plugins with their own options. `arguments` are the remaining arguments.
pub fn main_with(backend: impl Backend, arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    // Use a trait object so that the rest is not monomorphized per backend.
    begin(Arc::new(backend), arguments.into_iter().collect())
}

fn begin(backend: Arc<dyn Backend>, arguments: Vec<OsString>) -> ExitCode {
    // Calls carry credentials, and a remote plugin does not inherit the node's resource limits.
    if let Err(error) = adapter_contract::vault::forbid_core_files() {
        return fail(&ServePluginError::Setup(error));
    }
    let dial = match Dial::parse(arguments) {
        Ok(dial) => dial,
        Err(why) => return fail(&ServePluginError::Usage(why)),
    };
    let ran = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(ServePluginError::Setup)
        .and_then(|runtime| {
            let ran = runtime.block_on(run(backend, dial));
            // Do not let a hung platform call keep the process alive.
            runtime.shutdown_background();
            ran
        });
    match ran {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&error),
    }
}

fn fail(error: &ServePluginError) -> ExitCode {
    let source = std::error::Error::source(error).map(|source| format!(": {source}")).unwrap_or_default();
    // The plugin host captures standard error.
    eprintln!("{error}{source}");
    if matches!(error, ServePluginError::Usage(_)) { ExitCode::from(2) } else { ExitCode::FAILURE }
}

async fn run(backend: Arc<dyn Backend>, dial: Option<Dial>) -> Result<(), ServePluginError> {
    let stop = CancellationToken::new();
    if let Some(dial) = dial {
        let mut interrupt = signal(SignalKind::interrupt()).map_err(ServePluginError::Setup)?;
        let mut terminate = signal(SignalKind::terminate()).map_err(ServePluginError::Setup)?;
        let stop_trigger = stop.clone();
        tokio::spawn(async move {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            stop_trigger.cancel();
        });
        let is_ready = Arc::new(AtomicBool::new(false));
        super::routes::serve(Arc::clone(&is_ready)).await?;
        return dial_out(backend, &dial, is_ready, stop).await;
    }
    let path = std::env::var_os(SOCKET_VARIABLE).map(PathBuf::from).ok_or(ServePluginError::NoSocket)?;
    let node_gone = stop.clone();
    // Reading the pipe blocks, so use a dedicated thread.
    std::thread::spawn(move || {
        let mut rest = [0; 64];
        while matches!(std::io::stdin().read(&mut rest), Ok(count) if count > 0) {}
        node_gone.cancel();
    });
    let mut terminate = signal(SignalKind::terminate()).map_err(ServePluginError::Setup)?;
    let stop_trigger = stop.clone();
    tokio::spawn(async move {
        terminate.recv().await;
        stop_trigger.cancel();
    });
    let serving = listen(backend, &path, stop.clone());
    tokio::select! {
        served = serving => served,
        () = async { stop.cancelled().await; tokio::time::sleep(STOP_WITHIN).await } => Ok(()),
    }
}

/// Serves `backend` on the socket `path` until `stop`. For tests and for plugins with their own `main`.
pub fn serve(
    backend: impl Backend,
    path: &Path,
    stop: CancellationToken,
) -> BoxFuture<'_, Result<(), ServePluginError>> {
    listen(Arc::new(backend), path, stop)
}

fn listen(
    backend: Arc<dyn Backend>,
    path: &Path,
    stop: CancellationToken,
) -> BoxFuture<'_, Result<(), ServePluginError>> {
    Box::pin(async move {
        let listener =
            UnixListener::bind(path).map_err(|source| ServePluginError::Listen { path: path.to_owned(), source })?;
        let incoming = futures::stream::unfold(listener, |listener| async move {
            let accepted = listener.accept().await.map(|(stream, _)| stream);
            Some((accepted, listener))
        });
        let serving = server(builder(), backend, stop.clone());
        serving.serve_with_incoming_shutdown(incoming, stop.cancelled()).await?;
        Ok(())
    })
}
