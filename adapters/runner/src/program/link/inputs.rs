//! Fetches a run's inputs over its connection to the gateway.

use super::{FromGateway, Session, ToGateway, receive};
use crate::program::arrivals::{self, Unpacking};
use crate::program::transfers::input_path;
use crate::program::{folder, volumes};
use crate::proto;
use adapter_builtin::local::folder::is_inside;
use adapter_contract::job::RunArchive;
use cpi::reason::{Reason, ReasonCode};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// Maximum attempts to fetch an input that matches its digest.
const INPUT_TRIES_MAX: u32 = 3;

pub(super) enum Fetched {
    All,
    /// The command cannot be started.
    Never(Reason),
    NotWanted(String),
}

impl Session<'_> {
    /// Fetches inputs that are missing or incomplete, and then unpacks the `streamed` archives.
    pub(super) async fn fetch(
        &mut self,
        order: &proto::Order,
        streamed: &[(usize, &RunArchive)],
    ) -> Result<Fetched, String> {
        let work = match folder::create(self.setting, order) {
            Ok(work) => work,
            Err(reason) => return Ok(Fetched::Never(reason)),
        };
        let paths = order.inputs.iter().map(|input| &input.path).chain(order.outputs.iter().map(|output| &output.path));
        for path in paths {
            if !is_inside(path) {
                let why = format!("{path:?} leaves the run's folder");
                return Ok(Fetched::Never(Reason::new(ReasonCode::InvalidTask, why)));
            }
        }

        let mut arrivals = self.setting.arrivals.lock().await;
        let has_unpacked = arrivals.next_archive > 0 || arrivals.unpacking.is_some();
        if !has_unpacked && let Err(why) = volumes::link(&order.volumes, self.setting.volumes.as_deref(), &work) {
            return Ok(Fetched::Never(Reason::new(ReasonCode::StartFailed, why)));
        }

        for index in arrivals.next_file..order.inputs.len() {
            if streamed.iter().all(|(archive, _)| *archive != index) {
                match self.fetch_file(order, index).await? {
                    Fetched::All => {}
                    ended => return Ok(ended),
                }
            }
            arrivals.next_file = index + 1;
        }

        for (index, archive) in streamed.iter().skip(arrivals.next_archive) {
            let input = &order.inputs[*index];
            let resumed = arrivals.unpacking.take();
            let unpacking = match resumed.map_or_else(|| arrivals::begin_unpacking(&work, input, &archive.into), Ok) {
                Ok(unpacking) => arrivals.unpacking.insert(unpacking),
                Err(error) => return Ok(unwritable(input, &error)),
            };

            let fetched = self.fetch_archive(input, *index, unpacking).await?;
            arrivals.unpacking = None;
            match fetched {
                Fetched::All => arrivals.next_archive += 1,
                ended => return Ok(ended),
            }
        }
        Ok(Fetched::All)
    }

    async fn fetch_file(&mut self, order: &proto::Order, index: usize) -> Result<Fetched, String> {
        let input = &order.inputs[index];
        let path = input_path(self.setting.folder(), order, index);
        let mode = if input.executable { 0o700 } else { 0o600 };
        let mut tries = 0;
        while digest_of(&path).await.ok().as_deref() != Some(input.digest.as_slice()) {
            tries += 1;
            if tries > INPUT_TRIES_MAX {
                let why = format!("{}: content does not match its digest", input.path);
                return Ok(Fetched::Never(Reason::new(ReasonCode::InputCorrupt, why)));
            }

            // Resume a partial download on the first attempt; restart from zero after a digest mismatch.
            let have = if tries == 1 { std::fs::metadata(&path).map_or(0, |meta| meta.len()) } else { 0 };
            let mut file = match open_input(&path, mode, have) {
                Ok(file) => file,
                Err(error) => return Ok(unwritable(input, &error)),
            };
            self.request_input(index, have).await?;
            loop {
                let piece = match self.next_piece(index).await? {
                    Ok(piece) => piece,
                    Err(ended) => return Ok(ended),
                };
                if let Err(error) = file.write_all(&piece.bytes) {
                    return Ok(unwritable(input, &error));
                }
                if piece.last {
                    break;
                }
            }
        }
        Ok(Fetched::All)
    }

    /// Passes the rest of an archive to `unpacking`, and waits for its result.
    async fn fetch_archive(
        &mut self,
        input: &proto::Input,
        index: usize,
        unpacking: &mut Unpacking,
    ) -> Result<Fetched, String> {
        if unpacking.is_open() {
            self.request_input(index, unpacking.offset()).await?;
        }
        while unpacking.is_open() {
            let piece = match self.next_piece(index).await? {
                Ok(piece) => piece,
                Err(ended) => return Ok(ended),
            };
            unpacking.write(piece.bytes).await;
            if piece.last {
                break;
            }
        }

        Ok(match unpacking.finish().await {
            Ok(Ok(())) => Fetched::All,
            Ok(Err(reason)) => Fetched::Never(reason),
            Err(error) => unwritable(input, &error),
        })
    }

    async fn request_input(&self, index: usize, offset: u64) -> Result<(), String> {
        let index = u32::try_from(index).map_err(|_| "too many inputs".to_owned())?;
        self.send(ToGateway::Input(proto::InputWanted { index, offset })).await
    }

    /// The inner error is why no more pieces are wanted.
    async fn next_piece(&mut self, index: usize) -> Result<Result<proto::InputPiece, Fetched>, String> {
        loop {
            match receive(&mut self.inbound).await? {
                FromGateway::Input(piece) if piece.index as usize == index => return Ok(Ok(piece)),
                FromGateway::NotWanted(refusal) => return Ok(Err(Fetched::NotWanted(refusal.why))),
                FromGateway::Cancel(_) => {
                    return Ok(Err(Fetched::Never(Reason::new(ReasonCode::Cancelled, "before it began"))));
                }
                _ => {}
            }
        }
    }
}

/// Opens an input's file for appending after its first `length` bytes.
fn open_input(path: &Path, mode: u32, length: u64) -> std::io::Result<std::fs::File> {
    path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    let file = std::fs::File::options().create(true).append(true).mode(mode).open(path)?;
    file.set_len(length)?;
    Ok(file)
}

fn unwritable(input: &proto::Input, error: &std::io::Error) -> Fetched {
    use std::io::ErrorKind::{AlreadyExists, InvalidFilename, IsADirectory, NotADirectory};
    let is_bad_path = matches!(error.kind(), AlreadyExists | InvalidFilename | IsADirectory | NotADirectory);
    let code = if is_bad_path { ReasonCode::StartFailed } else { ReasonCode::DiskFull };
    Fetched::Never(Reason::new(code, format!("input {}: {error}", input.path)))
}

/// Hashes on another thread, because a rank that stops serving its connection is taken for lost.
async fn digest_of(path: &Path) -> std::io::Result<Vec<u8>> {
    let file = std::fs::File::open(path)?;
    let (digest, _) = tokio::task::spawn_blocking(move || adapter_files::folder::digest_of(file)).await??;
    Ok(digest.0.to_vec())
}
