//! The embedded files.

use std::io::Read as _;
use std::sync::OnceLock;

/// The path of the application's page.
pub(crate) const PAGE: &str = "/index.html";

/// URL path and gzip-compressed content of each file.
const EMBEDDED: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// Path in the repository and content of each file of the manual. Empty if the program brings a stamp.
static MANUAL: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/manual.rs"));

/// The media type and content of a file of the manual. Markdown is plain text, which the portal renders.
pub(crate) fn manual(path: &str) -> Option<(&'static str, &'static [u8])> {
    let files = crate::stamp::stamp().map_or(MANUAL, |stamp| stamp.manual);
    let (_, content) = files.iter().find(|(name, _)| *name == path)?;
    Some((if path.ends_with(".png") { "image/png" } else { "text/plain; charset=utf-8" }, *content))
}

/// One file of the portal.
pub(crate) struct File {
    pub path: &'static str,
    pub compressed: &'static [u8],
    plain: OnceLock<Option<Vec<u8>>>,
}

impl File {
    pub fn find(path: &str) -> Option<&'static Self> {
        static FILES: OnceLock<Vec<File>> = OnceLock::new();
        let file = |&(path, compressed)| Self { path, compressed, plain: OnceLock::new() };
        FILES.get_or_init(|| EMBEDDED.iter().map(file).collect()).iter().find(|file| file.path == path)
    }

    /// The uncompressed content, which is inflated on first use. `None` if the embedded file is damaged.
    pub fn plain(&self) -> Option<&[u8]> {
        let inflate = || {
            let mut plain = Vec::new();
            let read = flate2::read::GzDecoder::new(self.compressed).read_to_end(&mut plain);
            read.inspect_err(|error| tracing::error!(%error, path = self.path, "a file of the portal is damaged"))
                .ok()?;
            Some(plain)
        };
        self.plain.get_or_init(inflate).as_deref()
    }

    pub fn media_type(&self) -> &'static str {
        match self.path.rsplit('.').next() {
            Some("html") => "text/html; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("txt") => "text/plain; charset=utf-8",
            Some("json") => "application/json",
            Some("svg") => "image/svg+xml",
            Some("png") => "image/png",
            Some("ico") => "image/x-icon",
            Some("woff2") => "font/woff2",
            _ => "application/octet-stream",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_is_embedded_and_every_file_inflates_and_has_a_media_type() {
        assert!(File::find(PAGE).is_some());
        for (path, _) in EMBEDDED {
            let file = File::find(path).expect("listed");
            assert!(file.plain().is_some() && file.media_type() != "application/octet-stream", "{path}");
        }
    }
}
