//! One command of a client, from its start to its exit code. Both `exec` and SSH drive it with frames.

use crate::Entry;
use crate::process::{self, Process, Program, Protocol, Reader, Writer};
use crate::terminal::{self, Terminal};
use adapter_stream::exec::{Frame, FrameCodec};
use bytes::{Bytes, BytesMut};
use futures::{SinkExt as _, StreamExt as _};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio_util::codec::Framed;
use tokio_util::sync::CancellationToken;

/// The frames that may wait in each direction.
pub(crate) const QUEUE: usize = 4;
const READ_BYTES: usize = 32 << 10;
/// After the command has exited, background processes that hold its output may continue until they are silent this long.
const LINGER: Duration = Duration::from_millis(200);

/// Serves a stream of the target `Exec`.
pub(crate) async fn serve(entry: Arc<Entry>, stream: DuplexStream) {
    let (mut to_client, mut from_client) = Framed::new(stream, FrameCodec::default()).split::<Frame>();
    let Some(Ok(Frame::Start(start))) = from_client.next().await else { return };
    let ((input, input_rx), (output, mut output_rx)) = (mpsc::channel(QUEUE), mpsc::channel(QUEUE));
    let receive = async {
        while let Some(Ok(frame)) = from_client.next().await {
            let _ = input.send(frame).await;
        }
    };
    let send = async move {
        while let Some(frame) = output_rx.recv().await {
            if to_client.send(frame).await.is_err() {
                break;
            }
        }
    };

    let terminal =
        start.terminal.map(|name| Terminal { name, columns: start.columns, rows: start.rows, modes: Vec::new() });
    let command = start.command.into_iter().map(OsString::from).collect();
    let command = run(entry, Program { command, terminal, protocol: Protocol::Exec }, input_rx, output);
    tokio::select! {
        () = receive => {}
        _ = futures::future::join(command, send) => {}
    }
}

/// Runs a command. Drop the future if the client disconnects: a command with a terminal, or of `exec`, then gets SIGHUP.
/// One of SSH only loses its pipes, as under OpenSSH. Editors leave their servers running this way.
///
/// For `exec`, the exit code is the last frame. For SSH, output on pipes continues after it until all processes have closed
/// them, and a command that was killed ends with [`Frame::Signal`].
pub(crate) async fn run(entry: Arc<Entry>, program: Program, input: Receiver<Frame>, output: Sender<Frame>) {
    entry.wait_until_ready().await;
    let Process { mut child, stdin, stdout, stderr, terminal } = match process::start(&entry, &program) {
        Ok(process) => process,
        Err(error) => return report_failed_start(&program, &error, &output).await,
    };
    let group = child.id().map(|id| Pid::from_raw(id.cast_signed()));
    let mut hang_up = HangUp(group.filter(|_| program.protocol == Protocol::Exec));

    let keeps_pipes = program.protocol == Protocol::Ssh && terminal.is_none();
    let lingering = CancellationToken::new();
    let drained = CancellationToken::new();
    let wait = async {
        let status = tokio::select! {
            status = child.wait() => status.ok(),
            () = feed(input, stdin, terminal.as_ref(), group) => None,
            () = show_notices(&entry, &output), if terminal.is_some() => None,
        };
        hang_up.disarm();

        if keeps_pipes {
            let _ = tokio::time::timeout(LINGER, drained.cancelled()).await;
        } else {
            lingering.cancel();
            drained.cancelled().await;
        }
        let _ = output.send(last_frame(status, program.protocol)).await;
    };
    let drain = async {
        tokio::join!(
            forward(stdout, Frame::Stdout, &output, &lingering),
            forward(stderr, Frame::Stderr, &output, &lingering)
        );
        drained.cancel();
    };
    tokio::join!(wait, drain);
}

fn last_frame(status: Option<ExitStatus>, protocol: Protocol) -> Frame {
    let byte = |number: i32| u8::try_from(number).unwrap_or(255);
    match status.map(|status| (status.code(), status.signal())) {
        Some((Some(code), _)) => Frame::Exit(byte(code)),
        Some((_, Some(signal))) if protocol == Protocol::Ssh => Frame::Signal(byte(signal)),
        Some((_, Some(signal))) => Frame::Exit(byte(128 + signal)),
        _ => Frame::Exit(255),
    }
}

async fn report_failed_start(program: &Program, error: &io::Error, output: &Sender<Frame>) {
    let name = program.command.first().map_or(process::shell().into(), |name| name.to_string_lossy());
    let newline = if program.terminal.is_some() { "\r\n" } else { "\n" };
    let message = format!("causeway: cannot start {name} in the run: {error}{newline}");

    let _ = output.send(Frame::Stderr(message.into())).await;
    let _ = output.send(Frame::Exit(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 })).await;
}

/// Never completes.
async fn show_notices(entry: &Entry, output: &Sender<Frame>) {
    let mut notices = entry.notices.subscribe();
    let mut text = entry.check_writable().err().map(|error| error.to_string());
    loop {
        if let Some(text) = text {
            let _ = output.send(Frame::Stdout(format!("\r\n[causeway: {text}]\r\n").into())).await;
        }
        // The channel stays open as long as `entry`, so an error only means that notices were missed.
        text = notices.recv().await.ok();
    }
}

/// Sends SIGHUP to a process group when it is dropped.
struct HangUp(Option<Pid>);

impl HangUp {
    fn disarm(&mut self) {
        self.0 = None;
    }
}

impl Drop for HangUp {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            let _ = killpg(group, Signal::SIGHUP);
        }
    }
}

/// Applies the client's frames. Never completes.
pub(crate) async fn feed(mut input: Receiver<Frame>, stdin: Writer, terminal: Option<&OwnedFd>, group: Option<Pid>) {
    let mut stdin = Some(stdin);
    while let Some(frame) = input.recv().await {
        match frame {
            Frame::Stdin(bytes) if bytes.is_empty() => {
                if let Some(mut writer) = stdin.take_if(|_| terminal.is_none()) {
                    let _ = writer.shutdown().await;
                }
            }
            Frame::Stdin(bytes) => {
                if let Some(writer) = &mut stdin {
                    let _ = writer.write_all(&bytes).await;
                }
            }
            Frame::Resize(columns, rows) => {
                if let Some(master) = terminal {
                    terminal::resize(master, columns, rows);
                }
            }
            Frame::Signal(number) => {
                if let (Some(group), Ok(signal)) = (group, Signal::try_from(i32::from(number))) {
                    let _ = killpg(group, signal);
                }
            }
            _ => {}
        }
    }
    std::future::pending().await
}

/// Sends what `reader` yields until it ends or, once `lingering`, is silent. A terminal reports its end as an error.
pub(crate) async fn forward(
    mut reader: Reader,
    frame: fn(Bytes) -> Frame,
    output: &Sender<Frame>,
    lingering: &CancellationToken,
) {
    loop {
        let mut buffer = BytesMut::with_capacity(READ_BYTES);
        let silence = async {
            lingering.cancelled().await;
            tokio::time::sleep(LINGER).await;
        };
        let count = tokio::select! {
            biased;
            read = reader.read_buf(&mut buffer) => read.unwrap_or(0),
            () = silence => 0,
        };
        if count == 0 || output.send(frame(buffer.freeze())).await.is_err() {
            return;
        }
    }
}
