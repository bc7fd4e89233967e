//! The `[storage]` section.

use crate::models::is_plain_url;
use crate::section::section;
use crate::validate::Check;
use std::path::Path;

section! {
    /// Where this region keeps the chunks of large files. See docs/operate/storage.md.
    #[derive(Eq)]
    pub struct StorageSection {
        /// `s3://BUCKET/PREFIX`, or the absolute path of a folder on a shared file system. Empty: the node's disk.
        /// After a change, the chunks are copied in the background; `causeway storage empty` deletes the earlier ones.
        pub url: String = String::new(),
        /// The URL of the S3 server, as the node and the region's machines reach it.
        pub endpoint: String = String::new(),
        /// The bucket's region.
        pub region: String = "us-east-1".to_owned(),
        /// Whether the bucket is named in the "path" or as a "virtual" host. "auto" knows the large clouds.
        pub addressing_style: String = "auto".to_owned(),
        /// Name of the vault secret with the lines `AWS_ACCESS_KEY_ID=...` and `AWS_SECRET_ACCESS_KEY=...`.
        pub credentials: String = "storage/s3".to_owned(),
        /// Ids of stores that will never return, as `causeway doctor` prints them. Their chunks count as lost.
        pub lost: Vec<String> = Vec::new(),
        /// Seconds for which the chunks of deleted data stay in the store, so that backups of that age can be restored
        /// whole. A full store gives them up earlier. At most a year.
        pub keep_deleted_s: u64 = 7 * 24 * 3600,
    }
}

fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

impl Check {
    pub(super) fn storage(&mut self, section: &StorageSection, data_dir: &Path) {
        self.require("storage.keep_deleted_s", section.keep_deleted_s <= 366 * 24 * 3600, "at most a year");

        let Some(path) = section.url.strip_prefix("s3://") else {
            let folder = Path::new(&section.url);
            let is_valid = section.url.is_empty() || (folder.is_absolute() && !folder.starts_with(data_dir));
            self.require("storage.url", is_valid, "s3://BUCKET/PREFIX, or an absolute path outside the data folder");
            return;
        };

        let expected = "s3://BUCKET/PREFIX, with names of letters, digits, `-`, `_` and `.`";
        self.require("storage.url", path.trim_end_matches('/').split('/').all(is_name), expected);

        let expected = "the https:// or http:// URL of the S3 server, without credentials or a query";
        self.require("storage.endpoint", is_plain_url(&section.endpoint), expected);
        self.require("storage.region", is_name(&section.region), "the name of a region, such as us-east-1");

        let is_style = matches!(section.addressing_style.as_str(), "auto" | "path" | "virtual");
        self.require("storage.addressing_style", is_style, "auto, path or virtual");

        let expected = "the name of a vault secret that begins with `storage/`";
        self.require("storage.credentials", section.credentials.starts_with("storage/"), expected);
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::load_file;

    #[test]
    fn the_setting_is_checked_and_survives_backups() {
        let loaded = load_file("[storage]\nurl = 's3://b/p/'\nendpoint = 'https://s3.example'").unwrap();
        assert!(loaded.config.to_toml().contains("s3://b/p/"));

        for (lines, key) in [
            ("url = 's3://b'", "storage.endpoint"),
            ("url = 's3://b/../p'\nendpoint = 'https://s3.example'", "storage.url"),
            ("url = 'oss://b'", "storage.url"),
            ("url = '/data/chunks'\n[data]\ndir = '/data'", "storage.url"),
        ] {
            let error = load_file(&format!("[storage]\n{lines}")).unwrap_err().to_string();
            assert!(error.contains(key), "{error}");
        }
    }
}
