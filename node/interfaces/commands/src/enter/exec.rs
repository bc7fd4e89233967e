//! `exec`: runs a command inside a running task.

use super::escape::Escape;
use super::socket::{Socket, Until, lost, standard};
use crate::Context;
use crate::exit::{CliError, Exit};
use crate::system;
use adapter_stream::exec::{Frame, FrameCodec, Start};
use bytes::BytesMut;
use clap::Args;
use crossterm::terminal;
use futures::{SinkExt as _, StreamExt as _};
use std::io::{self, IsTerminal as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf};
use tokio_util::codec::{Encoder as _, FramedRead, FramedWrite};

const READ_BYTES: usize = 64 << 10;
const SIGINT: u8 = 2;

#[derive(Debug, Args)]
#[command(
    after_help = "At a terminal, Enter ~ . disconnects, as in ssh.\n\nExamples:\n  causeway exec train -- nvidia-smi\n  causeway exec train --rank 1\n  \
    causeway exec train -- sh -c 'tail -n 20 *.log'"
)]
pub struct ExecArgs {
    /// The task's id, short id or name.
    task: String,
    /// The rank of a task on several servers.
    #[arg(long, value_name = "N", default_value_t = 0)]
    rank: u32,
    /// Give the command a terminal, even if this program has none.
    #[arg(short = 't', long)]
    tty: bool,
    /// Has no effect: input is always passed on.
    #[arg(short = 'i', long = "interactive", hide = true)]
    _interactive: bool,
    /// Give it none, even if this program has one.
    #[arg(short = 'T', long, conflicts_with = "tty")]
    no_tty: bool,
    /// The program and its arguments. Default: a shell.
    #[arg(trailing_var_arg = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Keeps the terminal in raw mode until it is dropped.
struct RawMode;

impl RawMode {
    fn enter() -> io::Result<Self> {
        terminal::enable_raw_mode()?;
        system::report_keys(true);
        Ok(Self)
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        system::report_keys(false);
        let _ = terminal::disable_raw_mode();
    }
}

fn size() -> (u16, u16) {
    let window = || terminal::window_size().map(|size| (size.columns, size.rows));
    let size = if cfg!(windows) { terminal::size() } else { window() };
    size.ok().filter(|size| size.0 > 0).unwrap_or((80, 24))
}

pub(super) async fn run(arguments: ExecArgs, context: &Context) -> Result<Exit, CliError> {
    let socket = Socket::open_when_started(context, &arguments.task, arguments.rank, "exec").await?;
    let is_interactive = io::stdin().is_terminal() && io::stdout().is_terminal() && !arguments.no_tty;
    let mut start = Start { command: arguments.command, ..Default::default() };
    FrameCodec::default().encode(Frame::Start(start.clone()), &mut BytesMut::new())?;
    if is_interactive || arguments.tty {
        start.terminal = Some(std::env::var("TERM").unwrap_or_else(|_| "xterm".to_owned()));
        (start.columns, start.rows) = size();
    }
    let raw_mode = is_interactive.then(RawMode::enter).transpose()?;
    let (near, far) = tokio::io::duplex(READ_BYTES);
    let ((from_run, to_run), (input, output)) = (tokio::io::split(near), tokio::io::split(far));
    let relayed = async {
        socket.relay(input, output, Until::OutputEnds).await?;
        // The exit code may still be in the buffer.
        std::future::pending::<Result<u8, CliError>>().await
    };
    let code = tokio::select! {
        biased;
        code = print_output(from_run) => code,
        code = relayed => code,
        code = send_input(start, to_run, is_interactive.then(Escape::default)) => code,
    };
    drop(raw_mode);
    // The command's exit code need not be one of this program's.
    std::process::exit(i32::from(code?))
}

/// Returns the exit code.
async fn print_output(from_run: ReadHalf<DuplexStream>) -> Result<u8, CliError> {
    let mut frames = FramedRead::new(from_run, FrameCodec::default());
    // A blocking write to a full pipe would keep signals from being handled.
    let (mut stdout, mut stderr) = (standard(io::stdout())?, standard(io::stderr())?);
    while let Some(frame) = frames.next().await {
        let (output, bytes) = match frame? {
            Frame::Stdout(bytes) => (&mut stdout, bytes),
            Frame::Stderr(bytes) => (&mut stderr, bytes),
            Frame::Exit(code) => return Ok(code),
            _ => continue,
        };
        output.write_all(&bytes).await?;
        output.flush().await?;
    }
    Err(lost("the run has ended"))
}

/// Sends the command, then this program's input and signals. Completes only if the user gives up.
async fn send_input(start: Start, to_run: WriteHalf<DuplexStream>, mut escape: Option<Escape>) -> Result<u8, CliError> {
    let mut frames = FramedWrite::new(to_run, FrameCodec::default());
    let (mut resized, mut interrupted) = (system::resizes()?, system::interrupts()?);
    let mut terminated = system::terminations()?;
    let (mut stdin, mut has_input, mut was_interrupted) = (standard(io::stdin())?, true, false);
    let mut frame = Frame::Start(start);
    loop {
        // A command that reads no input blocks this, and a signal could not reach it.
        tokio::select! {
            biased;
            sent = frames.send(frame) => has_input &= sent.is_ok(),
            _ = interrupted.recv() => return Ok(128 + SIGINT),
            _ = terminated.recv() => return Ok(143),
        }
        let mut buffer = BytesMut::with_capacity(READ_BYTES);
        let signalled = tokio::select! {
            read = stdin.read_buf(&mut buffer), if has_input => {
                has_input = read.is_ok_and(|count| count > 0);
                None
            }
            _ = resized.recv() => {
                let (columns, rows) = size();
                Some(Frame::Resize(columns, rows))
            }
            _ = interrupted.recv() => {
                if std::mem::replace(&mut was_interrupted, true) {
                    return Ok(128 + SIGINT);
                }
                Some(Frame::Signal(SIGINT))
            }
            _ = terminated.recv() => return Ok(143),
        };
        frame = match (signalled, &mut escape) {
            (Some(frame), _) => frame,
            (None, Some(escape)) if has_input => match escape.filter(&buffer) {
                None => return Err(lost("you typed ~.")),
                // An empty frame would close the input, so repeat the size.
                Some(typed) if typed.is_empty() => Frame::Resize(size().0, size().1),
                Some(typed) => Frame::Stdin(typed.into()),
            },
            (None, _) => Frame::Stdin(buffer.freeze()),
        };
    }
}

/// Runs a command without input. Returns its exit code, and the first 64 KiB of its standard output.
pub(crate) async fn capture(client: &crate::Client, task: &str, command: &[&str]) -> Result<(u8, String), CliError> {
    let socket = Socket::open(client, task, 0, "exec").await?;
    let (mut start, mut request) = (Start::default(), BytesMut::new());
    start.command = command.iter().map(|word| (*word).to_owned()).collect();
    FrameCodec::default().encode(Frame::Start(start), &mut request)?;
    // `_open` keeps the input from ending, which would hang up on the command.
    let ((_open, silence), (from_run, output)) = (tokio::io::duplex(1), tokio::io::duplex(READ_BYTES));
    let relayed = async {
        socket.relay((&request[..]).chain(silence), output, Until::OutputEnds).await?;
        std::future::pending::<Result<(u8, String), CliError>>().await
    };
    let collected = async {
        let (mut frames, mut printed) = (FramedRead::new(from_run, FrameCodec::default()), Vec::<u8>::new());
        while let Some(frame) = frames.next().await {
            match frame? {
                Frame::Stdout(bytes) if printed.len() < READ_BYTES => printed.extend_from_slice(&bytes),
                Frame::Exit(code) => return Ok((code, String::from_utf8_lossy(&printed).into_owned())),
                _ => {}
            }
        }
        Err::<(u8, String), CliError>(lost("the run has ended"))
    };
    tokio::select! {
        biased;
        done = collected => done,
        done = relayed => done,
    }
}
