//! The SFTP subsystem, which `scp` uses too. Each session has a thread, on which it may wait for the disk.

pub(crate) mod fuzzing;
mod requests;
mod wire;

use crate::{Entry, PIPE_BYTES, session};
use adapter_stream::exec::Frame;
use requests::{PACKET_BYTES_MAX, Sftp};
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Serves a session until its input ends.
pub(crate) async fn run(entry: Arc<Entry>, input: mpsc::Receiver<Frame>, output: mpsc::Sender<Frame>) {
    entry.wait_until_ready().await;
    let (near, far) = tokio::io::duplex(4 * PIPE_BYTES);
    let started = std::thread::Builder::new().name("sftp".to_owned()).spawn(move || {
        let Ok(runtime) = tokio::runtime::Builder::new_current_thread().build() else { return };
        let _ = runtime.block_on(serve(Sftp::new(entry), far));
    });

    let (reader, writer) = tokio::io::split(near);
    let never = CancellationToken::new();
    tokio::select! {
        () = session::feed(input, Box::new(writer), None, None) => {}
        () = session::forward(Box::new(reader), Frame::Stdout, &output, &never) => {}
    }
    let _ = output.send(Frame::Exit(u8::from(started.is_err()))).await;
}

async fn serve(mut sftp: Sftp, mut stream: DuplexStream) -> io::Result<()> {
    let mut request = Vec::new();
    loop {
        let length = stream.read_u32().await?;
        if length > PACKET_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }

        request.resize(length as usize, 0);
        stream.read_exact(&mut request).await?;
        stream.write_all(&sftp.respond(&request)?).await?;
    }
}
