//! Which inputs have arrived, across connections. An archive is unpacked as it arrives, and takes no disk space of its own.

use crate::proto;
use adapter_contract::job::{RunArchive, RunOptions};
use adapter_files::archive::{self, ArchiveError};
use adapter_files::checkpoint::RESTORED_INPUT;
use adapter_files::folder::Hashing;
use adapter_files::inflow::Inflow;
use cpi::reason::{Reason, ReasonCode};
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::Path;

/// An archive that is being unpacked.
pub(super) type Unpacking = Inflow<Result<(), Reason>>;

#[derive(Default)]
pub(super) struct Arrivals {
    /// The inputs before this index are verified, unless they are streamed. An archive may have replaced them since.
    pub next_file: usize,
    /// The number of streamed archives that are unpacked.
    pub next_archive: usize,
    pub unpacking: Option<Unpacking>,
}

/// The archives that are unpacked as they arrive, each with its input's index. They are the first ones of `options`.
///
/// Later archives replace the files of earlier ones, so this stops at the first that needs a file: a checkpoint, or an
/// archive that is unpacked twice.
pub(super) fn streamed<'a>(order: &proto::Order, options: &'a RunOptions) -> Vec<(usize, &'a RunArchive)> {
    let indices: BTreeMap<&String, usize> = order.inputs.iter().map(|input| &input.path).zip(0..).collect();
    let mut uses: BTreeMap<&String, usize> = BTreeMap::new();
    for archive in &options.archives {
        *uses.entry(&archive.input).or_default() += 1;
    }

    let streamable = options.archives.iter().take_while(|it| uses[&it.input] == 1 && it.input != RESTORED_INPUT);
    streamable.map_while(|archive| Some((*indices.get(&archive.input)?, archive))).collect()
}

/// Starts to unpack `input` into the folder `into` of `work`.
pub(super) fn begin_unpacking(work: &Path, input: &proto::Input, into: &str) -> io::Result<Unpacking> {
    let work = work.to_owned();
    let input = input.clone();
    let into = into.to_owned();
    Inflow::start(0, move |stream| unpack(stream, &work, &input, &into))
}

fn unpack(stream: &mut dyn Read, work: &Path, input: &proto::Input, into: &str) -> Result<(), Reason> {
    let mut content = Hashing::new(stream);
    let unpacked = archive::unpack_stream(&mut content, work, into);
    if let Err(error @ ArchiveError::Io { .. }) = &unpacked {
        return Err(error.reason());
    }

    // A damaged archive is the node's fault, whatever its entries look like.
    let is_read = io::copy(&mut content, &mut io::sink()).is_ok();
    if !is_read || content.finish().0.0[..] != input.digest[..] {
        return Err(Reason::new(
            ReasonCode::InputCorrupt,
            format!("{}: content does not match its digest", input.path),
        ));
    }
    unpacked.map(drop).map_err(|error| error.reason())
}
