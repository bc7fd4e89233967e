//! The stream from which a worker fills a folder. The first byte is where the stream is interrupted, as a fraction of its
//! length. Each part is then `f`, a path, a newline and a large file's content, or `a` and the `listing` of an archive.

use super::{listing, plain_tree};
use crate::jail::{ROOT, confined, tree};
use crate::{SEPARATOR, Target, parts, tagged};
use adapter_contract::contract::RunInput;
use adapter_contract::job::FolderParts;
use adapter_files::cache::{Filling, StreamedParts};
use cpi::ids::ContentDigest;
use std::path::{Path, PathBuf};

pub(crate) const TARGET: Target = Target {
    name: "fills",
    seeds: || [20, 200].map(|cut| tagged(cut, PARTS.map(str::as_bytes).join(SEPARATOR))).into(),
    words: "\n==\nf|\n==\na|../|/runs/|../secret|.causeway-fill-|\n0 644 |\n1 777 |\n2 777 |\n5 755 ",
    check,
};

const PARTS: [&str; 3] = ["fmodel/weights\n0123456789", "a5 755 src\n0 644 src/a text\n2 777 up src/a", "a0 644 b 2"];
const PARTS_MAX: usize = 8;

struct Stream {
    parts: StreamedParts,
    bytes: Vec<u8>,
}

impl Stream {
    fn of(input: &[u8]) -> Option<Self> {
        let mut files = Vec::new();
        let mut archives = Vec::new();
        for part in parts(input).take(PARTS_MAX) {
            match part {
                [b'f', file @ ..] => {
                    let (path, content) = str::from_utf8(file).ok()?.split_once('\n')?;
                    files.push((path, content.as_bytes().to_vec()));
                }
                [b'a', entries @ ..] => archives.push(("archive", listing::archive(entries))),
                _ => return None,
            }
        }

        let describe = |(path, content): &(&str, Vec<u8>)| RunInput {
            path: (*path).to_owned(),
            source: PathBuf::new(),
            digest: ContentDigest::of(content),
            executable: false,
        };
        let folder = FolderParts {
            files: files.iter().map(describe).collect(),
            archives: archives.iter().map(describe).collect(),
        };

        let contents: Vec<Vec<u8>> = files.into_iter().chain(archives).map(|(_, content)| content).collect();
        let lengths: Vec<u64> = contents.iter().map(|content| content.len() as u64).collect();

        Some(Self { parts: StreamedParts::new(folder, &lengths)?, bytes: contents.concat() })
    }

    /// Sends what `draft` lacks of the first `length` bytes. Returns whether that completes it.
    fn send(&self, draft: &str, length: usize) -> bool {
        let filling = Filling::open(Path::new(draft), self.parts.clone()).expect("a folder of its own");
        let mut rest = self.bytes.get(filling.offset() as usize..length).unwrap_or_default();
        filling.read_from(&mut rest).is_ok()
    }
}

/// Nothing reaches outside the draft. An interrupted and resumed stream gives the same folder as a whole one.
fn check(input: &[u8]) -> bool {
    let [cut, input @ ..] = input else { return false };
    let Some(stream) = Stream::of(input) else { return false };
    let length = stream.bytes.len();
    let cut = length * usize::from(*cut) / 256;

    confined(
        || (cut < length && stream.send(ROOT, cut), stream.send(ROOT, length)),
        |(is_filled_early, is_filled)| {
            assert!(!is_filled_early);
            let resumed = plain_tree(ROOT);

            std::fs::create_dir("/runs/copy").expect("a new folder");
            let is_valid = stream.send("/runs/copy", length);
            if is_valid {
                assert!(is_filled, "the stream cannot be resumed");
                assert_eq!(resumed, tree("/runs/copy", ""));
            }
            is_valid
        },
    )
}
