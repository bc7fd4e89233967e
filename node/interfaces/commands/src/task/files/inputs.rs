//! Reads the local inputs of a task document (files, pipes, folders, patterns and `workdir`), and replaces them with
//! digests.

use super::list_names::{list_names, renamed_manifest};
use super::saved::{EarlierFiles, SavedState};
use super::upload::Inputs;
use super::{credentials_warning, digest_cache, progress, some_of, use_slashes};
use crate::exit::CliError;
use crate::output::Output;
use adapter_files::archive::ArchiveError;
use adapter_files::folder::{
    Content, Entry, EntryKind, FileIndex, IGNORE_FILE, Part, Selection, SourceFile, is_pattern, list, split_pattern,
};
use adapter_files::outputs::archive_folder;
use adapter_files::portable::mode_of;
use cpi::ids::ContentDigest;
use cpi::task::job::{Environment, FolderInput, TaskDocument};
use cpi::task::{FILES_MAX, InputFile};
use indicatif::ProgressBar;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

/// Names that are commonly ignored, and so are left out of the warning about ignored files.
const USUALLY_IGNORED: [&str; 12] = [
    "__pycache__",
    "node_modules",
    "target",
    "venv",
    ".venv",
    ".git",
    ".DS_Store",
    ".idea",
    ".ipynb_checkpoints",
    ".mypy_cache",
    ".pytest_cache",
    ".ruff_cache",
];

/// A file of this size in the workdir, such as a fetched model, noticeably delays each run.
const LARGE_FILE_BYTES: u64 = 100 << 20;

/// How links in input folders are sent.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(crate) struct LinkArgs {
    /// Send the targets of links that leave the workdir or an input folder.
    #[arg(long)]
    pub(super) follow_links: bool,
}

/// A folder or pattern to send.
struct LocalFolder {
    /// `workdir` or `input "data"`.
    label: String,
    /// The place in the run's folder.
    path: String,
    source: PathBuf,
    pattern: Option<String>,
    is_named: bool,
    stated: Option<ContentDigest>,
}

struct Reader<'a> {
    output: &'a Output,
    base: PathBuf,
    is_stdin_used: bool,
    /// A pipe can be read only once, however many inputs name it.
    pipes: BTreeMap<PathBuf, SourceFile>,
    bar: ProgressBar,
    inputs: Inputs,
    index: FileIndex,
    links: LinkArgs,
    earlier: EarlierFiles,
    /// The paths in the run's folder that the command may name.
    arguments: Vec<PathBuf>,
}

/// Hashes the local inputs of `spec` and fills in their digests and sizes. Nothing is sent. Paths are relative to the
/// file `document`, or to the current folder if that is `-`, a pipe or empty.
pub(crate) fn read_inputs(
    spec: &mut TaskDocument,
    document: &str,
    links: LinkArgs,
    saved: SavedState,
    output: &Output,
) -> Result<Inputs, CliError> {
    let is_stored = Path::new(document).is_file() && !is_descriptor(document);
    let base = Path::new(document).parent().filter(|_| is_stored).unwrap_or(Path::new("")).to_owned();
    let earlier = EarlierFiles::of(spec, saved);

    read_inputs_in(spec, base, is_stdin(document), links, earlier, output)
}

/// Like [`read_inputs`], for paths that are relative to the folder `base`.
pub(super) fn read_inputs_in(
    spec: &mut TaskDocument,
    base: PathBuf,
    is_stdin_used: bool,
    links: LinkArgs,
    earlier: EarlierFiles,
    output: &Output,
) -> Result<Inputs, CliError> {
    spec.expand_local_sources().map_err(CliError::usage)?;

    let bar = progress(output, None, "reading");
    let pipes = BTreeMap::new();
    let inputs = Inputs::default();
    let index = FileIndex::default();
    let arguments = paths_in_command(spec);
    let mut reader = Reader { output, base, is_stdin_used, pipes, bar, inputs, index, links, earlier, arguments };
    let source = reader.locate(spec.job.workdir.as_deref().unwrap_or_default());
    reader.index.set_source(&source);
    let layout = super::environment::add_inputs(spec, links.follow_links, |from| reader.locate(from))?;
    let mut folders = Vec::new();
    if let Some(workdir) = spec.job.workdir.take() {
        let (label, path, source) = ("workdir".to_owned(), ".".to_owned(), reader.locate(&workdir));
        folders.push(LocalFolder { label, path, source, pattern: None, is_named: false, stated: None });
    }
    for mut input in std::mem::take(&mut spec.inputs) {
        if let Some(from) = input.from.take() {
            if let Some(folder) = reader.as_folder(&input, &from) {
                folders.push(folder);
                continue;
            }
            reader.file(&mut input, &from)?;
        }
        spec.inputs.push(input);
    }
    if let Some(layout) = layout {
        let part = Part::of(Content::Bytes(layout), &|_| ()).map_err(|error| refused("environment", &error))?;
        let path = format!("{}/{}", Environment::SOURCES, Environment::LAYOUT);
        let size_bytes = Some(part.size_bytes);
        spec.inputs.push(InputFile { path, from: None, digest: Some(part.digest), size_bytes, executable: false });
        reader.inputs.files.push(part);
    }
    let read = folders.iter().map(|folder| reader.folder(folder, &replaced(folder, &folders, spec)));
    let (read, credentials): (Vec<FolderInput>, Vec<Vec<PathBuf>>) = read.collect::<Result<_, _>>()?;
    for (folder, credentials) in folders.iter().zip(credentials) {
        reader.warn_of_credentials(folder, credentials);
    }

    spec.job.folders.splice(0..0, read);
    let count = spec.inputs.len() + spec.job.folders.len() + spec.job.downloads.len() + spec.job.task_inputs.len();
    // A task without folders must still run in regions that support none.
    if !folders.is_empty() && count < FILES_MAX {
        reader.inputs.set_index(spec, reader.index.to_bytes());
    }
    reader.inputs.sent = reader.index;
    Ok(reader.inputs)
}

/// The command's arguments, and the values in those like `--key=a.pem`, as paths. A script is not searched: it may
/// mention a file in order to avoid it.
fn paths_in_command(spec: &TaskDocument) -> Vec<PathBuf> {
    let of_variants = spec.variants.iter().flat_map(|variant| &variant.command);
    let words = spec.command.iter().chain(of_variants).chain(spec.job.args.iter().flatten());
    let values = words.map(|word| word.split_once('=').map_or(word.as_str(), |(_, value)| value));

    let paths = values.map(|value| Path::new(value).components().filter(|part| *part != Component::CurDir).collect());
    paths.collect()
}

fn is_stdin(path: &str) -> bool {
    matches!(path, "-" | "/dev/stdin" | "/dev/fd/0" | "/proc/self/fd/0")
}

fn is_descriptor(path: &str) -> bool {
    is_stdin(path) || path.starts_with("/dev/fd/") || path.starts_with("/proc/self/fd/")
}

/// The entries of `folder` that other inputs provide instead. Two different folders at one place are merged.
fn replaced(folder: &LocalFolder, folders: &[LocalFolder], spec: &TaskDocument) -> Vec<PathBuf> {
    let top = if folder.path == "." { "" } else { &folder.path };
    let below = |path: &str| Path::new(path).strip_prefix(top).ok().map(Path::to_owned);
    let is_folder = |path: &Path| folder.source.join(path).symlink_metadata().is_ok_and(|meta| meta.is_dir());
    let job = &spec.job;
    let files = spec.inputs.iter().map(|input| &input.path);
    let others = (job.downloads.iter().map(|input| &input.path))
        .chain(job.task_inputs.iter().map(|input| &input.path))
        .chain(job.folders.iter().map(|input| &input.path))
        .chain(folders.iter().map(|input| &input.path));
    let same = folders.iter().filter(|other| other.pattern.is_none()).filter_map(|other| {
        let path = below(&other.path)?;
        (folder.source.join(&path).canonicalize().ok() == other.source.canonicalize().ok()).then_some(path)
    });
    (files.filter_map(|path| below(path)))
        .chain(others.filter_map(|path| below(path)).filter(|path| !is_folder(path)))
        .chain(same)
        .chain(job.mounted_paths().filter_map(|path| below(path)))
        .chain(job.dataset_parts.iter().filter_map(|part| below(&part.path)))
        .chain(job.each_folder().and_then(|path| below(&path)))
        // The run's own files go there.
        .chain(below(".causeway"))
        .collect()
}

fn refused(label: &str, error: &ArchiveError) -> CliError {
    let (code, hint) = match error {
        ArchiveError::Unsafe { .. } => (
            " (unsafe_path)",
            Some(format!(
                "list the link in {IGNORE_FILE}, or send its target: name it as an input, or pass --follow-links"
            )),
        ),
        ArchiveError::TooManyEntries(_) => ("", Some(format!("list what the task does not need in {IGNORE_FILE}"))),
        _ => ("", None),
    };
    CliError::Usage { message: format!("{label}: {error}{code}"), hint }
}

impl Reader<'_> {
    fn say(&self, text: String) {
        self.bar.suspend(|| self.output.say(text));
    }

    fn locate(&self, from: &str) -> PathBuf {
        let literal = self.base.join(from);
        match (Path::new(from).strip_prefix("~"), std::env::home_dir()) {
            (Ok(rest), Some(home)) if !literal.exists() => home.join(rest),
            _ if literal.as_os_str().is_empty() => PathBuf::from("."),
            _ => literal,
        }
    }

    /// Returns `None` if the input is a single file. An existing name takes precedence over a pattern.
    fn as_folder(&self, input: &InputFile, from: &str) -> Option<LocalFolder> {
        let literal = self.locate(from);
        let (source, pattern) = match literal.metadata() {
            _ if is_stdin(from) => return None,
            Ok(meta) if meta.is_dir() => (literal, None),
            Err(_) if is_pattern(from) => {
                let (folder, pattern) = split_pattern(from);
                (self.locate(folder), Some(pattern.to_owned()))
            }
            _ => return None,
        };
        let is_short_form = pattern.is_some() && is_pattern(&input.path);
        let path = if is_short_form { archive_folder(&input.path) } else { input.path.trim_end_matches('/') };
        let label = format!("input {:?}", if pattern.is_some() { from } else { path });
        Some(LocalFolder { label, path: path.to_owned(), source, pattern, is_named: true, stated: input.digest })
    }

    fn file(&mut self, input: &mut InputFile, from: &str) -> Result<(), CliError> {
        let label = format!("input {:?}", input.path);
        let path = if is_stdin(from) { PathBuf::from("/dev/stdin") } else { self.locate(from) };
        let wrong = |why: &dyn std::fmt::Display| CliError::usage(format!("{label}: {}: {why}", path.display()));
        let (file, is_executable) = self.open(&path).map_err(|error| wrong(&error))?;

        let mut cache = digest_cache(&path, "file");
        let part = Part::of_cached(Content::File(file), &|count| self.bar.inc(count), &mut cache);
        let part = part.map_err(|error| refused(&label, &error))?;
        cache.save();

        let is_list_name = |stated| part.content.chunks().is_some_and(|list| list.name(part.digest) == stated);
        if input.digest == Some(part.digest) {
            self.inputs.demanded.insert(part.digest);
        } else if input.digest.is_some_and(|stated| !is_list_name(stated)) {
            return Err(CliError::usage(format!(
                "{label}: {} does not match the digest in the document",
                path.display()
            )));
        }
        if input.path == "." {
            input.path = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        }
        (input.digest, input.size_bytes) = (Some(part.digest), Some(part.size_bytes));
        input.executable |= is_executable;
        if input.executable && has_windows_line_ends(&path) {
            self.say(format!(
                "warning: {label}: {} has Windows line ends (CRLF), so Linux will not find the interpreter in its #! \
                 line; save it with LF line ends",
                path.display()
            ));
        }
        if let Some(meta) = path.metadata().ok().filter(|meta| meta.is_file() && !is_descriptor(from)) {
            self.index.add_file(&input.path, part.digest, Some(&meta));
        }
        self.inputs.files.push(part);
        Ok(())
    }

    /// Returns a file and whether it is executable. A source that can be read only once, such as a pipe, is copied to a
    /// temporary file.
    fn open(&mut self, path: &Path) -> io::Result<(SourceFile, bool)> {
        if let Some(copy) = self.pipes.get(path) {
            return Ok((copy.clone(), false));
        }
        let pipe: Box<dyn Read> = if path == Path::new("/dev/stdin") {
            if self.is_stdin_used {
                return Err(io::Error::other("standard input already holds the task document"));
            }
            Box::new(io::stdin())
        } else {
            let meta = path.metadata()?;
            // Files in /proc report a length of 0.
            if meta.is_file() && meta.len() > 0 {
                return Ok((SourceFile::new(path.to_owned(), &meta), mode_of(path, &meta) & 0o100 != 0));
            }
            if !(meta.is_file() || crate::system::is_pipe(&meta) || path == Path::new("/dev/null")) {
                return Err(io::Error::other("not a file, a folder or a pipe"));
            }
            Box::new(File::open(path)?)
        };
        let mut copy = tempfile::tempfile()?;
        let size_bytes = io::copy(&mut io::BufReader::with_capacity(256 << 10, self.bar.wrap_read(pipe)), &mut copy)?;
        let copy = SourceFile::copy_of(path.to_owned(), copy, size_bytes);
        if !path.is_file() {
            self.pipes.insert(path.to_owned(), copy.clone());
        }
        Ok((copy, false))
    }

    /// The paths that the command names below the folder `place` of the run, relative to it.
    fn arguments_in(&self, place: &str) -> Vec<PathBuf> {
        let top = if place == "." { "" } else { place };
        let below = self.arguments.iter().filter_map(|path| path.strip_prefix(top).ok());
        below.filter(|path| !path.as_os_str().is_empty()).map(Path::to_owned).collect()
    }

    /// Names the credentials that were left out of `folder`, unless another input has sent them.
    fn warn_of_credentials(&self, folder: &LocalFolder, mut credentials: Vec<PathBuf>) {
        credentials.retain(|path| !self.index.contains(&Path::new(&folder.path).join(path)));
        if credentials.is_empty() {
            return;
        }

        let remedy = format!("name it in `inputs` or with --input, or add `!NAME` to {IGNORE_FILE}");
        let warning = format!("{}: {}", folder.label, credentials_warning(&credentials, &remedy));
        self.bar.suspend(|| self.output.warn_always(&warning));
    }

    /// Also returns the credentials that were left out.
    fn folder(&mut self, folder: &LocalFolder, replaced: &[PathBuf]) -> Result<(FolderInput, Vec<PathBuf>), CliError> {
        let LocalFolder { label, path, source, pattern, is_named, stated } = folder;
        let base = self.locate("");
        let arguments = &self.arguments_in(path);
        let selection = Selection {
            folder: source,
            pattern: pattern.as_deref(),
            base: &base,
            replaced,
            is_named: *is_named,
            arguments,
        };
        let mut listing = list(&selection, self.links.follow_links).map_err(|error| refused(label, &error))?;
        use_slashes(&mut listing.scan.entries);
        if !*is_named {
            for warning in self.earlier.apply(&mut listing) {
                self.bar.suspend(|| self.output.warn_always(&warning));
            }
        }

        let found = &mut listing.scan;
        let is_replaced = || replaced.iter().any(|path| source.join(path).is_file());
        if pattern.is_some() && found.entries.is_empty() && !is_replaced() {
            return Err(CliError::usage(format!("{label}: nothing in {} matches", source.display())));
        }
        for ignored in [&mut found.ignored, &mut listing.ignored_by_git] {
            ignored.retain(|path| {
                !USUALLY_IGNORED.iter().any(|name| path.ends_with(name))
                    && path.extension().is_none_or(|end| end != "pyc")
            });
        }
        let is_script = |entry: &&Entry| {
            let may_run = entry.mode & 0o100 != 0 || entry.path.extension().is_some_and(|end| end == "sh");
            may_run && matches!(entry.kind, EntryKind::File(_)) && has_windows_line_ends(&source.join(&entry.path))
        };
        let scripts: Vec<PathBuf> =
            listing.scan.entries.iter().filter(is_script).map(|entry| entry.path.clone()).collect();
        let large = if *is_named { Vec::new() } else { large_files(&listing.scan.entries) };

        let notes = [
            ("warning: scripts with Windows line ends (CRLF) will fail on Linux; save them with LF", &scripts),
            ("ignored by Git or .causewayignore, and not sent", &listing.scan.ignored),
            ("sent, although Git ignores them", &listing.ignored_by_git),
            ("large files delay every start; list them in .causewayignore unless the run reads them", &large),
            ("links are sent with their targets' contents", &listing.followed),
            ("sockets, pipes and devices are not sent", &listing.scan.special),
        ];
        for (note, paths) in notes.into_iter().filter(|(_, paths)| !paths.is_empty()) {
            self.say(format!("{label}: {note}: {}", some_of(paths)));
        }
        let chunks = &mut self.inputs.archive_chunks;
        let mut cache = digest_cache(source, &format!("input {is_named} {}", pattern.as_deref().unwrap_or_default()));
        let split = listing.split(path, &mut self.index, &|count| self.bar.inc(count), &mut cache, chunks);
        let (manifest, parts) = split.map_err(|error| refused(label, &error))?;
        cache.save();

        let listed = || renamed_manifest(&manifest, &list_names(&parts, chunks)).map(|manifest| manifest.digest);
        if *stated == Some(manifest.digest) {
            self.inputs.demanded.extend(parts.iter().map(|part| part.digest));
        } else if stated.is_some() && *stated != listed() {
            let why = "does not match the digest in the document";
            return Err(CliError::usage(format!("{label}: {} {why}", source.display())));
        }
        let size_bytes = parts.iter().map(|part| part.size_bytes).sum::<u64>() + manifest.size_bytes;
        let input = FolderInput { path: path.clone(), digest: manifest.digest, size_bytes };
        self.inputs.parts.extend(parts.into_iter().chain([manifest]));
        Ok((input, listing.scan.credentials))
    }
}

fn large_files(entries: &[Entry]) -> Vec<PathBuf> {
    let is_large =
        |entry: &&Entry| matches!(&entry.kind, EntryKind::File(file) if file.size_bytes() >= LARGE_FILE_BYTES);
    entries.iter().filter(is_large).map(|entry| entry.path.clone()).collect()
}

/// Whether the first line of a shell script, or a `#!` line, ends in CRLF.
fn has_windows_line_ends(path: &Path) -> bool {
    let mut head = Vec::new();
    let is_read = path.is_file() && File::open(path).and_then(|file| file.take(256).read_to_end(&mut head)).is_ok();
    let line = head.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let is_script = line.starts_with(b"#!") || path.extension().is_some_and(|end| end == "sh");
    is_read && is_script && line.ends_with(b"\r")
}
