//! A session channel: translates between its messages and the frames of a command or of SFTP.

use crate::process::{self, Program, Protocol};
use crate::session::{self, QUEUE};
use crate::terminal::Terminal;
use crate::{Entry, sftp};
use adapter_stream::exec::Frame;
use bytes::Bytes;
use futures::FutureExt as _;
use nix::sys::signal::Signal;
use russh::server::{Handle, Msg};
use russh::{Channel, ChannelMsg, ChannelReadHalf, Sig};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::sync::Arc;
use tokio::sync::mpsc;

pub(super) const SFTP: &str = "sftp";

enum Request {
    Program(Program),
    Sftp,
}

fn size(value: u32) -> u16 {
    u16::try_from(value).unwrap_or(u16::MAX)
}

/// Reads a session's requests up to the one that starts its program.
async fn read_request(reader: &mut ChannelReadHalf) -> Option<Request> {
    let mut program = Program { command: Vec::new(), terminal: None, protocol: Protocol::Ssh };
    loop {
        match reader.wait().await? {
            ChannelMsg::RequestPty { term, col_width, row_height, terminal_modes, .. } => {
                let terminal =
                    Terminal { name: term, columns: size(col_width), rows: size(row_height), modes: terminal_modes };
                program.terminal = Some(terminal);
            }
            ChannelMsg::RequestShell { .. } => return Some(Request::Program(program)),
            ChannelMsg::Exec { command, .. } => {
                program.command = vec![process::shell().into(), "-c".into(), OsString::from_vec(command)];
                return Some(Request::Program(program));
            }
            ChannelMsg::RequestSubsystem { name, .. } if name == SFTP => return Some(Request::Sftp),
            ChannelMsg::Close => return None,
            _ => {}
        }
    }
}

/// The frame for a message of the client, if it has one.
fn frame_of(message: ChannelMsg) -> Option<Frame> {
    let signal = match message {
        ChannelMsg::Data { data } if !data.is_empty() => return Some(Frame::Stdin(data)),
        ChannelMsg::Eof => return Some(Frame::Stdin(Bytes::new())),
        ChannelMsg::WindowChange { col_width, row_height, .. } => {
            return Some(Frame::Resize(size(col_width), size(row_height)));
        }
        ChannelMsg::Signal { signal: Sig::HUP } => Signal::SIGHUP,
        ChannelMsg::Signal { signal: Sig::INT } => Signal::SIGINT,
        ChannelMsg::Signal { signal: Sig::QUIT } => Signal::SIGQUIT,
        ChannelMsg::Signal { signal: Sig::KILL } => Signal::SIGKILL,
        ChannelMsg::Signal { signal: Sig::USR1 } => Signal::SIGUSR1,
        ChannelMsg::Signal { signal: Sig::TERM } => Signal::SIGTERM,
        _ => return None,
    };
    Some(Frame::Signal(signal as u8))
}

/// Serves a channel until it closes. `complaints` are shown on its standard error first.
pub(super) async fn serve(entry: Arc<Entry>, channel: Channel<Msg>, client: Handle, complaints: String) {
    let (mut reader, writer) = channel.split();
    let (input, input_rx) = mpsc::channel(QUEUE);
    let (output, mut output_rx) = mpsc::channel(QUEUE);

    let Some(request) = read_request(&mut reader).await else { return };
    if !complaints.is_empty() {
        let _ = output.send(Frame::Stderr(complaints.into())).await;
    }
    let program = match request {
        Request::Program(program) => session::run(entry, program, input_rx, output).boxed(),
        Request::Sftp => sftp::run(entry, input_rx, output).boxed(),
    };

    let receive = async move {
        while let Some(message) = reader.wait().await.filter(|message| !matches!(message, ChannelMsg::Close)) {
            if let Some(frame) = frame_of(message) {
                let _ = input.send(frame).await;
            }
        }
    };
    let send = async move {
        while let Some(frame) = output_rx.recv().await {
            let is_sent = match frame {
                Frame::Stdout(bytes) => writer.data_bytes(bytes).await.is_ok(),
                Frame::Stderr(bytes) => writer.extended_data_bytes(1, bytes).await.is_ok(),
                Frame::Exit(code) => writer.exit_status(u32::from(code)).await.is_ok(),
                Frame::Signal(number) => {
                    let name = Signal::try_from(i32::from(number)).map_or("SIGKILL", Signal::as_str);
                    let signal = Sig::Custom(name.trim_start_matches("SIG").to_owned());
                    client.exit_signal_request(writer.id(), signal, false, String::new(), String::new()).await.is_ok()
                }
                _ => true,
            };
            if !is_sent {
                break;
            }
        }
        let _ = writer.eof().await;
        let _ = writer.close().await;
    };
    tokio::select! {
        () = receive => {}
        _ = futures::future::join(program, send) => {}
    }
}
