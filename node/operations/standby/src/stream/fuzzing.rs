//! The standby's reader of the stream, without the network and the disk, for the fuzz targets.

use super::Request;
use super::receive::path_of;
use crate::layout::Layout;
use crate::link::read_frame;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// A frame that the standby would apply.
#[derive(Debug, PartialEq, Eq)]
pub struct Frame {
    /// The request, encoded again.
    pub header: Vec<u8>,
    /// Its bytes.
    pub payload: Vec<u8>,
    /// The files that it names, and their incomplete copies.
    pub paths: Vec<PathBuf>,
}

/// Reads the next frame for a standby whose data folder is `root`.
pub fn read_request(stream: &mut impl Read, root: &Path) -> io::Result<Frame> {
    let (request, payload): (Request, Vec<u8>) = read_frame(stream)?;
    let names: Vec<&String> = match &request {
        Request::Batch | Request::Seeded | Request::Commit => Vec::new(),
        Request::Renamed { from, to } => vec![from, to],
        Request::Folder { name }
        | Request::Remove { name }
        | Request::Replace { name, .. }
        | Request::Probe { name }
        | Request::Write { name, .. }
        | Request::Finish { name, .. } => vec![name],
    };
    let (layout, mut paths) = (Layout { root: root.to_owned(), moved: Vec::new() }, Vec::new());
    for name in names {
        paths.extend([path_of(&layout, name, false)?, path_of(&layout, name, true)?]);
    }
    Ok(Frame { header: serde_json::to_vec(&request)?, payload, paths })
}
