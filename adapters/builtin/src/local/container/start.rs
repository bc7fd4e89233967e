//! Chooses the command of a run with an image, and the folder in which it starts.

use super::Image;
use crate::local::folder::RunRecord;
use adapter_contract::job::ARGS_VARIABLE;
use adapter_files::outputs::report::{LEFT_BEHIND_OUTPUT, REPORT_OUTPUT};
use std::io;
use std::path::{Path, PathBuf};

/// What a run executes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Start {
    pub command: Vec<String>,
    /// The image's `WORKDIR`, unless the command starts in the run's folder.
    pub workdir: Option<PathBuf>,
}

impl Start {
    /// The task's own command starts in the run's folder. Without one, the image decides.
    pub fn of(record: &RunRecord, image: Option<&Image>) -> io::Result<Self> {
        let request = &record.request;
        let Some(image) = image.filter(|_| request.command.is_empty()) else {
            return Ok(Self { command: request.command.clone(), workdir: None });
        };
        let args = request.env.get(ARGS_VARIABLE).map(|text| serde_json::from_str::<Vec<String>>(text));
        let args = args.transpose().map_err(|error| io::Error::other(format!("{ARGS_VARIABLE}: {error}")))?;
        Self::of_image(image, args, has_files(record))
    }

    /// A task that has files and no `args` names them relative to the run's folder, so it starts there.
    fn of_image(image: &Image, args: Option<Vec<String>>, has_files: bool) -> io::Result<Self> {
        let has_workdir = !image.workdir.is_empty() && (args.is_some() || !has_files);
        let args = args.filter(|args| !args.is_empty()).unwrap_or_else(|| image.cmd.clone());
        let command = [image.entry_point.clone(), args].concat();
        if command.is_empty() {
            return Err(io::Error::other("the image has no ENTRYPOINT or CMD; give the task a command"));
        }
        Ok(Self { command, workdir: has_workdir.then(|| Path::new("/").join(&image.workdir)) })
    }

    /// Changes to the image's `WORKDIR`, which is created if it is missing, as under Docker.
    pub fn enter(&self) -> io::Result<()> {
        let Some(folder) = &self.workdir else { return Ok(()) };
        let entered = std::fs::create_dir_all(folder).and_then(|()| std::env::set_current_dir(folder));
        entered.map_err(|error| io::Error::other(format!("the image's WORKDIR {}: {error}", folder.display())))
    }
}

/// Whether the task names anything in the run's folder.
fn has_files(RunRecord { request, options, .. }: &RunRecord) -> bool {
    request.outputs.iter().any(|output| ![REPORT_OUTPUT, LEFT_BEHIND_OUTPUT].contains(&output.path.as_str()))
        || !request.inputs.is_empty()
        || !request.volumes.is_empty()
        || !options.mounts.is_empty()
        || !options.downloads.is_empty()
        || !options.uploads.is_empty()
        || options.checkpoint.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn args_replace_cmd_and_a_task_with_files_stays_in_its_folder() {
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let image =
            Image { entry_point: words("serve"), cmd: words("--help"), workdir: "/app".to_owned(), ..Image::default() };
        for (args, has_files, command, workdir) in [
            (None, false, "serve --help", Some("/app")),
            (None, true, "serve --help", None),
            (Some(""), true, "serve --help", Some("/app")),
            (Some("--port 1"), true, "serve --port 1", Some("/app")),
        ] {
            let expected = Start { command: words(command), workdir: workdir.map(PathBuf::from) };
            assert_eq!(Start::of_image(&image, args.map(words), has_files).unwrap(), expected);
        }
        assert_eq!(Start::of_image(&Image::default(), Some(words("ls")), false).unwrap().workdir, None);
        assert!(Start::of_image(&Image::default(), None, false).is_err());
    }
}
