//! Validates the paths of `checkpoint`: one folder, several files and folders, or `.`.

use super::Check;
use crate::task::job::JobOptions;
use std::path::Path;

const PATHS_MAX: usize = 32;

impl Check<'_> {
    pub(super) fn checkpoint_paths(&mut self, job: &JobOptions) {
        let Some(checkpoint) = &job.checkpoint else { return };
        let paths = &job.checkpoint_paths;
        if checkpoint.path != "." {
            self.path("checkpoint.path", &checkpoint.path);
            self.unless(!checkpoint.path.contains(['*', '?']), "checkpoint.path", "a folder, not a pattern");
            self.unless(paths.is_empty(), "checkpoint.paths", "write either this or `path`, not both");
            return;
        }

        self.unless(paths.len() <= PATHS_MAX, "checkpoint.paths", "at most 32 paths");
        for (index, path) in paths.iter().enumerate().take(PATHS_MAX) {
            let at = format!("checkpoint.paths[{index}]");
            if path == "." {
                self.wrong(at, "`.` is the whole working folder, so write it alone: `checkpoint: .`");
                continue;
            }
            self.path(&at, path);
            self.unless(!path.contains(['*', '?']), &at, "a file or folder, not a pattern");
            self.unless(!path.starts_with(".causeway"), &at, "names beginning with .causeway are reserved");

            let overlaps = |other: &&String| Path::new(path).starts_with(other) || Path::new(other).starts_with(path);
            if let Some(other) = paths[..index].iter().find(overlaps) {
                self.wrong(at, format!("overlaps {other:?}; name only the outer folder"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::dictionary::Dictionary;
    use crate::task::job::{JobFeatures, TaskDocument};
    use crate::task::validate::validate_task;
    use crate::task::{Format, parse_task};

    fn parse(checkpoint: &str) -> TaskDocument {
        parse_task(format!("name: a\nrun: ls\ncheckpoint: {checkpoint}").as_bytes(), Format::Yaml).unwrap()
    }

    #[test]
    fn only_several_paths_and_the_whole_folder_need_the_feature() {
        for (text, is_needed) in
            [("a", false), ("[a]", false), (".", true), ("[a, b/]", true), ("{ paths: [a] }", true)]
        {
            let task = parse(text);
            assert!(validate_task(&task, &Dictionary::first()).is_ok(), "{text}");
            assert_eq!(task.features().contains(JobFeatures::CHECKPOINT_PATHS), is_needed, "{text}");

            let json = serde_json::to_vec(&task).unwrap();
            assert_eq!(serde_json::from_slice::<TaskDocument>(&json).unwrap(), task);
            assert_eq!(parse_task(&json, Format::Json).unwrap(), task);
        }
    }

    #[test]
    fn paths_must_be_apart_and_inside_the_working_folder() {
        for text in ["[a, a/b]", "[a, .]", "[a, ../b]", "[a, 'b*']", "{ path: a, paths: [b] }"] {
            assert!(validate_task(&parse(text), &Dictionary::first()).is_err(), "{text}");
        }
    }
}
