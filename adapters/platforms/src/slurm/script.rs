//! Builds the program of a run's job: the site's preamble, the runner's download, `srun`, a container, and the runner.
//!
//! The image name is the only text of the task in it. It is validated, and quoted like every other word.

use super::config::{DOWNLOAD, SlurmConfig};
use super::downloads::SWEEP_FUNCTION;
use super::site::{ImageRuntime, Site};
use adapter_contract::bootstrap::fetch_runner_function;
use adapter_contract::contract::{AdapterError, RunRequest};
use adapter_contract::ticket::{PROXY_VARIABLE, RELAY_VARIABLE, RUN_VARIABLE};
use adapter_contract::{FABRIC_FILES, pinned_image};
use cpi::reason::ReasonCode;
use cpi::text::shell_quote;

/// Where the runner is mounted in a container.
const MOUNTED_RUNNER: &str = "/.causeway-runner";

/// Chooses Apptainer's option on the job's node, for a GPU whose vendor is not known.
const ANY_GPU: &str = "$([ -e /dev/kfd ] && echo --rocm || echo --nv)";
/// Enroot adds NVIDIA's driver only if these are set, and only CUDA images set them. Slurm restricts the devices.
const NVIDIA_HOOK: &str = r#"env NVIDIA_VISIBLE_DEVICES="${NVIDIA_VISIBLE_DEVICES:-all}" NVIDIA_DRIVER_CAPABILITIES="${NVIDIA_DRIVER_CAPABILITIES:-compute,utility}""#;
/// Continues a list of mounts with the parts of Ascend's driver that the job's node has. No runtime adds them.
const ASCEND_MOUNTS: &str = r#"$(for path in /usr/local/Ascend/driver /usr/local/dcmi /usr/local/bin/npu-smi /etc/ascend_install.info /etc/hccn.conf; do [ ! -e $path ] || printf ,%s:%s:ro $path $path; done)"#;

/// The job's exit code if the preamble fails (`EX_CONFIG`).
pub(super) const EXIT_PREAMBLE: i64 = 78;
/// The job's exit code if the runner cannot be downloaded (`EX_UNAVAILABLE`).
pub(super) const EXIT_DOWNLOAD: i64 = 69;

pub(super) struct Script<'a> {
    pub config: &'a SlurmConfig,
    pub site: &'a Site,
    pub request: &'a RunRequest,
    /// The program on the cluster's nodes.
    pub srun: &'a str,
    pub preamble: Option<&'a str>,
    /// The dictionary code of the run's chips, if it has any.
    pub chip: Option<&'a str>,
    /// Whether a single runner should be a job step, because only steps are warned of preemption and the time limit.
    pub needs_step: bool,
}

/// Accepts only a registry reference, so that a task cannot name a file on the node or another transport.
pub(super) fn check_image(image: &str) -> Result<(), AdapterError> {
    let is_plain = image.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-:/@".contains(&byte));
    let has_plain_parts = image.split('/').all(|part| part.starts_with(|c: char| c.is_ascii_alphanumeric()));
    // Pyxis would take the text before `@` for a user name.
    if is_plain && has_plain_parts && image.split_once('@').is_none_or(|(_, digest)| digest.starts_with("sha256:")) {
        return Ok(());
    }
    Err(AdapterError::fatal(ReasonCode::InvalidTask, format!("image {image:?}: expected [REGISTRY/]NAME[:TAG]")))
}

/// Enroot's form of a reference, in which `#` follows the registry.
fn enroot_name(image: &str) -> String {
    // Enroot 3 takes a digest only in the place of the tag.
    let pinned = image.split_once('@').map(|(name, digest)| pinned_image(name, digest).replace('@', ":"));
    let image = pinned.as_deref().unwrap_or(image);

    match image.split_once('/') {
        // Enroot reaches Docker Hub only through its default registry.
        Some(("docker.io", name)) => name.to_owned(),
        Some((host, name)) if host.contains(['.', ':']) || host == "localhost" => format!("{host}#{name}"),
        _ => image.to_owned(),
    }
}

/// Runs the `srun` of a gang, and kills it when Slurm ends the job. It would wait all of `KillWait` for a dead node, and
/// keep a healthy one from the task's next job. The ranks still have that time to save.
fn until_job_ends(srun: &str) -> String {
    format!("{{ {srun} & trap 'kill -KILL $!' TERM; wait $!; }}")
}

impl Script<'_> {
    /// The program and its arguments.
    pub fn program(&self) -> Result<Vec<String>, AdapterError> {
        let preamble = self.preamble.filter(|code| !code.trim().is_empty());
        let mut script = preamble.map_or_else(String::new, |code| {
            let code = code.trim_start_matches('\u{feff}').replace("\r\n", "\n");
            let on_exit = format!(r#"trap '[ "${{causeway_ready:-}}" ] || exit {EXIT_PREAMBLE}' EXIT"#);
            format!("{on_exit}\nset -e\n{code}\nset +e\ncauseway_ready=1\n")
        });
        script.push_str(&super::volumes::create(&self.volumes()));
        if !self.site.users().is_empty() {
            // What a task writes outside its folder, as in /tmp, stays hidden from other origins too.
            script.push_str("umask 077\n");
            script.push_str(&super::volumes::check_owner(&self.volumes()));
        }
        script.push_str(&super::shared::sweep(self.site.volumes_dir.as_deref(), self.request));
        script.push_str(&super::npus::export(self.chip, &shell_quote(self.srun)));
        if self.needs_step && self.request.ranks <= 1 {
            // A node without `srun` can still run the task, without the warnings.
            script.push_str(&format!("set -- {}\ncommand -v \"$1\" >/dev/null || set --\n", self.srun()));
        }
        if self.request.ranks > 1 {
            // Otherwise the first step, the download, would take the blame.
            script.push_str(&format!("command -v {} >/dev/null || exit 127\n", shell_quote(self.srun)));
        }
        if self.config.runner == DOWNLOAD {
            script.push_str(&self.with_download()?);
        } else if self.request.ranks > 1 {
            script.push_str(&until_job_ends(&self.launch(&shell_quote(&self.config.runner))?));
        } else {
            script.push_str(&format!("exec {}\n", self.launch(&shell_quote(&self.config.runner))?));
        }
        // `module` is a function that the login scripts define.
        let shell: &[&str] = if preamble.is_some() { &["/bin/bash", "-l", "-c"] } else { &["/bin/sh", "-c"] };
        Ok(shell.iter().map(|word| (*word).to_owned()).chain([script]).collect())
    }

    /// The run's folders in `volumes_dir`, as shell words.
    fn volumes(&self) -> Vec<String> {
        let parent = self.site.volumes_dir.as_deref();
        let mut folders = super::volumes::folders_of(parent, self.request);
        folders.extend(super::shared::folder_of(parent, self.request).as_deref().map(shell_quote));
        folders
    }

    /// Downloads the runner to each node, starts it, and deletes it afterwards. Slurm sends SIGTERM to every process of
    /// the job, so the shell only has to survive it.
    fn with_download(&self) -> Result<String, AdapterError> {
        // If the job is killed, a later runner finds the folder by the run's name.
        let template = format!(r#"{}/causeway-runner."${RUN_VARIABLE}".XXXXXXXXXX"#, shell_quote(&self.config.run_dir));
        let fetch = r#"mkdir -p -m 700 "$1" && [ -O "$1" ] && causeway_fetch_runner "$1/runner""#;
        let mut fetch = format!("{}{fetch}", fetch_runner_function());
        if self.site.relay_url().is_some() {
            fetch = format!("{PROXY_VARIABLE}=${RELAY_VARIABLE}\n{fetch}");
        }
        if self.request.ranks > 1 {
            fetch = format!(r#"{SWEEP_FUNCTION}{fetch} && causeway_sweep "$1""#);
        }

        let fetch = shell_quote(&fetch);
        let on_each_node = if self.request.ranks > 1 { self.srun() } else { String::new() };
        let launch = self.launch(r#""$causeway_dir"/runner"#)?;
        let launch = if self.request.ranks > 1 { until_job_ends(&launch) } else { launch };
        Ok(format!(
            r#"causeway_dir=$(mktemp -u {template}) || exit
trap : TERM
{on_each_node} /bin/sh -c {fetch} sh "$causeway_dir" || (exit {EXIT_DOWNLOAD}) && {launch}
causeway_code=$?
{on_each_node} rm -rf "$causeway_dir"
exit $causeway_code
"#
        ))
    }

    /// Starts one process on each node. Newer versions of `srun` do not inherit the job's core count. The step outlives a
    /// lost node: the run's coordinator stops the other ranks, which may still have to save.
    fn srun(&self) -> String {
        let (ranks, cores) = (self.request.ranks, self.request.need.cpu_milli.div_ceil(1000).max(1));
        // A failed rank's runner waits for the others, so it exits early only if it is killed or cannot start. Only `srun`
        // notices the latter, unless the download has ruled it out.
        let kills = u8::from(self.config.runner != DOWNLOAD || self.request.image.is_some());
        format!(
            "{} --nodes={ranks} --ntasks={ranks} --cpus-per-task={cores} --kill-on-bad-exit={kills} --no-kill --wait=0 --export=ALL",
            shell_quote(self.srun)
        )
    }

    /// Continues a list of mounts with those of the fabric's files that the job's node has.
    fn fabric_mounts(&self) -> String {
        let fabric = self.site.fabric.of_pool(&self.request.pool);
        let stated = fabric.files.iter().map(|path| shell_quote(&path.to_string_lossy()));
        let paths = FABRIC_FILES.into_iter().map(shell_quote).chain(stated).collect::<Vec<_>>().join(" ");
        format!(r#"$(for path in {paths}; do [ ! -e "$path" ] || printf ,%s:%s:ro "$path" "$path"; done)"#)
    }

    /// The command line that starts `runner`, which is a shell word.
    fn launch(&self, runner: &str) -> Result<String, AdapterError> {
        let step = match self.request.ranks {
            2.. => self.srun(),
            _ if self.needs_step => r#""$@""#.to_owned(),
            _ => String::new(),
        };
        let Some(image) = &self.request.image else { return Ok(format!("{step} {runner}")) };
        let runtime = self.site.images.ok_or_else(|| {
            let why = "this cluster runs no images; its operator can set images to \"apptainer\" or \"pyxis\"";
            AdapterError::fatal(ReasonCode::BackendUnsupported, why)
        })?;
        check_image(image)?;
        let folder = shell_quote(&self.config.run_dir);
        let is_chip = |prefix: &str| self.chip.is_some_and(|model| model.starts_with(prefix));
        let ascend = if is_chip("HWA") || is_chip("GENNPU") { ASCEND_MOUNTS } else { "" };
        let mounts = format!("{folder}:{folder},{runner}:{MOUNTED_RUNNER}:ro{ascend}{}", self.fabric_mounts());
        let mounts = self.volumes().iter().fold(mounts, |all, volume| format!("{all},{volume}:{volume}"));
        let more = self.site.image_args.iter().map(|word| shell_quote(word)).collect::<Vec<_>>().join(" ");
        Ok(match runtime {
            ImageRuntime::Apptainer => {
                let drivers = match self.chip {
                    Some("GENGPU") => ANY_GPU,
                    Some(model) if model.starts_with("NV") => "--nv",
                    Some(model) if model.starts_with("AM") => "--rocm",
                    _ => "",
                };
                let apptainer = shell_quote(&self.site.apptainer);
                let image = shell_quote(&format!("docker://{image}"));
                format!("{step} {apptainer} exec --no-home --bind {mounts} {drivers} {more} {image} {MOUNTED_RUNNER}")
            }
            ImageRuntime::Pyxis => format!(
                "{} {} --container-image={} --container-mounts={mounts} --no-container-mount-home {more} {MOUNTED_RUNNER}",
                if is_chip("NV") { NVIDIA_HOOK } else { "" },
                self.srun(),
                shell_quote(&enroot_name(image))
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slurm::stand_in::request;
    use serde_json::{Value, json};

    /// Runs the job's program with stand-ins for `apptainer` and `srun`, and returns the arguments that they got.
    fn arguments(mut table: Value, image: &str) -> Result<String, AdapterError> {
        let dir = tempfile::tempdir().unwrap();
        let stand_in = dir.path().join("stand in");
        // A link, because executing a file that was just written fails if another thread forks meanwhile.
        std::os::unix::fs::symlink("/bin/echo", &stand_in).unwrap();
        (table["url"], table["srun"], table["apptainer"]) = (json!("unix:/s"), json!(stand_in), json!(stand_in));
        (table["run_dir"], table["runner"]) = (json!("/it's $HOME"), json!("/r"));
        let (config, site) = Site::read(table).unwrap();
        let request = RunRequest { image: Some(image.to_owned()), ..request() };
        let chip = Some("NVH100S80");
        let script = Script {
            config: &config,
            site: &site,
            request: &request,
            srun: &config.srun,
            preamble: None,
            chip,
            needs_step: false,
        };
        let program = script.program()?;
        let output = std::process::Command::new(&program[0]).args(&program[1..]).output().unwrap();
        Ok(String::from_utf8(output.stdout).unwrap().trim().to_owned())
    }

    /// Sources: `apptainer exec --help` of 1.4.5, and the README of NVIDIA/pyxis.
    #[test]
    fn images_run_the_runner_inside_the_container() {
        let mounts = "/it's $HOME:/it's $HOME,/r:/.causeway-runner:ro";
        assert_eq!(
            arguments(json!({ "images": "apptainer", "image_args": ["--bind", "/data"] }), "python:3").unwrap(),
            format!("exec --no-home --bind {mounts} --nv --bind /data docker://python:3 /.causeway-runner")
        );
        let pyxis = arguments(json!({ "images": "pyxis" }), "nvcr.io/nvidia/pytorch:24.01-py3").unwrap();
        let container = format!("--container-image=nvcr.io#nvidia/pytorch:24.01-py3 --container-mounts={mounts}");
        assert!(pyxis.ends_with(&format!("{container} --no-container-mount-home /.causeway-runner")), "{pyxis}");
        assert_eq!(enroot_name("nvcr.io/a:1@sha256:0f"), "nvcr.io#a:sha256:0f");
        assert_eq!(["pytorch/pytorch", "docker.io/library/a"].map(enroot_name), ["pytorch/pytorch", "library/a"]);
        assert_eq!(arguments(json!({}), "python:3").unwrap_err().reason.code, ReasonCode::BackendUnsupported);
    }

    #[test]
    fn a_single_runner_is_a_step_if_its_node_has_srun() {
        let printed = |srun: &str| {
            let (config, site) = Site::read(json!({ "url": "unix:/s", "runner": "/bin/pwd", "srun": srun })).unwrap();
            let request = request();
            let script = Script {
                config: &config,
                site: &site,
                request: &request,
                srun,
                preamble: None,
                chip: None,
                needs_step: true,
            };
            let program = script.program().unwrap();
            let output = std::process::Command::new(&program[0]).args(&program[1..]).current_dir("/").output().unwrap();
            String::from_utf8(output.stdout).unwrap()
        };
        assert!(printed("/bin/echo").ends_with("--export=ALL /bin/pwd\n"));
        assert_eq!(printed("/no/srun"), "/\n");
    }

    #[test]
    fn the_fabrics_files_are_mounted_in_the_container() {
        let table = json!({ "images": "apptainer", "fabric": { "files": ["/bin/sh", "/no/topology.xml"] } });
        let printed = arguments(table, "python:3").unwrap();
        assert!(printed.contains(",/bin/sh:/bin/sh:ro --nv"), "{printed}");
    }

    #[test]
    fn drivers_are_chosen_on_the_jobs_node() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("usr/local/Ascend/driver")).unwrap();
        let root = dir.path().display();
        let printed = |script: String| {
            let output = std::process::Command::new("/bin/sh").args(["-c", &script]).env_clear().output().unwrap();
            String::from_utf8(output.stdout).unwrap().trim().to_owned()
        };
        let mounts = ASCEND_MOUNTS.replace(" /", &format!(" {root}/"));
        let driver = format!("{root}/usr/local/Ascend/driver");
        assert_eq!(printed(format!("echo a{mounts}")), format!("a,{driver}:{driver}:ro"));
        assert_eq!(printed(format!("echo {}", ANY_GPU.replace("/dev/kfd", &driver))), "--rocm");
        assert_eq!(printed(format!("{NVIDIA_HOOK} /usr/bin/printenv NVIDIA_VISIBLE_DEVICES")), "all");
    }

    #[test]
    fn exit_code_tells_which_step_failed() {
        let dir = tempfile::tempdir().unwrap();
        let code = |runner: &str, preamble| {
            let (config, site) = Site::read(json!({ "url": "unix:/s", "runner": runner })).unwrap();
            let request = RunRequest { image: None, ..request() };
            let script = Script {
                config: &config,
                site: &site,
                request: &request,
                srun: &config.srun,
                preamble,
                chip: None,
                needs_step: false,
            };
            let program = script.program().unwrap();
            let mut command = std::process::Command::new(&program[0]);
            let output = command.args(&program[1..]).env("HOME", dir.path()).output().unwrap();
            i64::from(output.status.code().unwrap())
        };
        for preamble in ["no-such-module load", "f() { false; true; }; f", "exit 0"] {
            assert_eq!(code("/bin/true", Some(preamble)), EXIT_PREAMBLE, "{preamble}");
        }
        assert_eq!([code("/bin/true", Some("set -u")), code("/bin/false", Some("true"))], [0, 1]);
        assert_eq!(code("/no/runner", Some("true")), 127);
        // The download's folder cannot be created.
        assert_eq!(code(DOWNLOAD, Some("mktemp() { echo /dev/null/runner; }")), EXIT_DOWNLOAD);
    }

    #[test]
    fn image_must_be_a_registry_reference() {
        for image in ["/etc/a.sqsh", "./a", "a/../b", "--help", "a'; id #", "$(id)", "dockerd://a", "me@a", "a\nb", ""]
        {
            let refused = arguments(json!({ "images": "pyxis" }), image).unwrap_err();
            assert_eq!(refused.reason.code, ReasonCode::InvalidTask, "{image}");
        }
        assert_eq!(check_image("localhost:5000/a/b_c@sha256:0f"), Ok(()));
    }
}
