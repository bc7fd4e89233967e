//! A command's variables: the run's own, the task's with their paths expanded, and defaults that fit the run's size.

use super::port::Port;
use super::{activation, devices, fabric};
use adapter_contract::contract::RunRequest;
use adapter_contract::gang::{FIRST_ADDRESS_VARIABLE, RANK_VARIABLE, RANKS_VARIABLE};
use adapter_machine::Links;
use std::collections::BTreeMap;
use std::path::Path;
use std::str::FromStr;

/// An environment. Values need not be UTF-8.
pub type Variables = BTreeMap<String, Vec<u8>>;

/// The variable that holds the run's number of chips, as a decimal.
pub const CHIPS: &str = "CAUSEWAY_CHIPS";
const CPUS: &str = "CAUSEWAY_CPUS";
/// The variables that may begin any value, if `/` follows.
const FOLDERS: [&str; 3] = ["HOME", "PWD", "TMPDIR"];
/// How much longer than its text an expanded value may be.
const GROWTH_BYTES_MAX: usize = 32 << 10;

/// The variables that describe the run. A task cannot replace them.
pub fn reserved(request: &RunRequest) -> [(String, String); 5] {
    let [job, task, fence, chips] = request.own_variables();
    [job, task, fence, chips, (CPUS.to_owned(), (request.need.cpu_milli / 1000).max(1).to_string())]
}

/// Adds the task's `env`. Values are literal, except for a leading `$HOME/`, `$PWD/` or `$TMPDIR/`, and for all
/// references in a variable whose name ends in `PATH`. Call this before adding secrets, so that none is copied.
pub fn add_task<'a>(variables: &mut Variables, env: impl IntoIterator<Item = (&'a String, &'a String)>) {
    let mut env: Vec<_> = env.into_iter().collect();
    if env.iter().any(|(name, _)| activation::is_environment(name)) {
        activation::set_base_aside(variables);
    }

    // Other values refer to the folders, and search paths to roots such as `ROCM_PATH`.
    env.sort_by_key(|&(name, value)| {
        (value.contains('$'), !FOLDERS.contains(&name.as_str()), name.ends_with("PATH"), value.contains(':'), name)
    });
    for (name, value) in env {
        let expanded =
            if name.ends_with("PATH") { expand_path(name, value, variables) } else { expand_folder(value, variables) };
        let expanded = expanded.filter(|expanded| expanded.len() <= value.len() + GROWTH_BYTES_MAX);
        variables.insert(name.clone(), expanded.unwrap_or_else(|| value.clone().into_bytes()));
    }
}

/// Splits a text that begins with `$NAME` or `${NAME}` into the name and the rest.
fn reference(text: &str) -> Option<(&str, &str)> {
    let text = text.strip_prefix('$')?;
    let braced = text.strip_prefix('{');
    let text = braced.unwrap_or(text);
    let (name, rest) = text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len()));
    Some((name, if braced.is_some() { rest.strip_prefix('}')? } else { rest }))
}

fn expand_folder(value: &str, variables: &Variables) -> Option<Vec<u8>> {
    let (name, rest) = reference(value).filter(|(name, rest)| FOLDERS.contains(name) && rest.starts_with('/'))?;
    Some([variables.get(name)?.as_slice(), rest.as_bytes()].concat())
}

/// Unknown names stay, because the dynamic loader has its own, such as `$ORIGIN`.
fn expand_path(own_name: &str, value: &str, variables: &Variables) -> Option<Vec<u8>> {
    // Leave no empty entry for a variable that had no value: it would mean the current folder.
    let is_unset = |entry: &&str| reference(entry) == Some((own_name, "")) && !variables.contains_key(own_name);
    let kept = value.split(':').filter(|entry| !is_unset(entry)).collect::<Vec<_>>().join(":");
    let (mut expanded, mut rest) = (Vec::new(), kept.as_str());
    while let Some(at) = rest.find('$') {
        let known = reference(&rest[at..]).and_then(|(name, after)| Some((variables.get(name)?.as_slice(), after)));
        let (replacement, after) = known.unwrap_or((b"$".as_slice(), &rest[at + 1..]));
        expanded.extend(rest[..at].bytes().chain(replacement.iter().copied()));
        if expanded.len() > value.len() + GROWTH_BYTES_MAX {
            return None;
        }
        rest = after;
    }
    expanded.extend(rest.bytes());
    Some(expanded)
}

/// Sets the defaults that `variables` lacks. Call this last: they depend on the [`reserved`] variables.
pub fn add_defaults(variables: &mut Variables, command: &[String], port: &Port) {
    let port = number(variables, "MASTER_PORT").or(number(variables, "PET_MASTER_PORT")).unwrap_or(port.number);
    let port = usize::from(port);
    let mut defaults = vec![("PYTHONUNBUFFERED", 1), ("MASTER_PORT", port), ("PET_MASTER_PORT", port)];
    if let Some(cores) = number::<usize>(variables, CPUS) {
        // A pool may declare more cores than its machine has.
        let cores = std::thread::available_parallelism().map_or(cores, |present| cores.min(present.get()));
        // MKL, OpenBLAS and NumExpr fall back on OpenMP's variable, so a script needs to change only that one.
        let devices = devices::count(variables, Path::new("/dev")).map(|count| count as f64);
        let threads = threads(cores, devices.or(number(variables, CHIPS)).unwrap_or(0.0), command);
        defaults.extend([("OMP_NUM_THREADS", threads), ("PYTHON_CPU_COUNT", cores), ("MAX_JOBS", cores)]);
    }
    for (name, value) in defaults {
        variables.entry(name.to_owned()).or_insert_with(|| value.to_string().into_bytes());
    }
    add_gang_defaults(variables);
    activation::hook_shells(variables);
}

/// Sets what torchrun needs to find the other ranks, so that it takes no options.
fn add_gang_defaults(variables: &mut Variables) {
    if number::<u32>(variables, RANKS_VARIABLE).is_none_or(|ranks| ranks < 2) {
        return;
    }
    let copy = |name: &str| variables.get(name).cloned();
    let devices = devices::count(variables, Path::new("/dev"));
    let defaults = [
        (&["NNODES", "PET_NNODES"][..], copy(RANKS_VARIABLE)),
        (&["NODE_RANK", "PET_NODE_RANK"][..], copy(RANK_VARIABLE)),
        (&["MASTER_ADDR", "PET_MASTER_ADDR"][..], copy("MASTER_ADDR").or(copy(FIRST_ADDRESS_VARIABLE))),
        (&["PET_NPROC_PER_NODE", "CAUSEWAY_DEVICE_COUNT"][..], devices.map(|count| count.to_string().into_bytes())),
    ];
    for (names, value) in defaults {
        let Some(value) = value else { continue };
        for name in names {
            variables.entry((*name).to_owned()).or_insert_with(|| value.clone());
        }
    }
    fabric::add_guesses(variables, &Links::read(), Path::new("/"));
}

/// The threads of one process, assuming a process for each chip. Without chips, torchrun's own default is kept.
fn threads(cores: usize, chips: f64, command: &[String]) -> usize {
    let is_torchrun = || command.iter().any(|part| part.contains("torchrun") || part.contains("torch.distributed."));
    cores.checked_div(chips.ceil() as usize).unwrap_or_else(|| if is_torchrun() { 1 } else { cores }).max(1)
}

pub(super) fn text<'a>(variables: &'a Variables, name: &str) -> Option<&'a str> {
    std::str::from_utf8(variables.get(name)?).ok()
}

pub(super) fn number<T: FromStr>(variables: &Variables, name: &str) -> Option<T> {
    text(variables, name)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use adapter_contract::gang::OWN_ADDRESS_VARIABLE;

    fn with_task(env: &[(&str, &str)]) -> impl Fn(&str) -> String + use<> {
        let base = [("HOME", "/run"), ("PATH", "/bin"), (CPUS, "1")];
        let mut variables: Variables = base.map(|(name, value)| (name.to_owned(), value.into())).into();
        let env: BTreeMap<_, _> = env.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        add_task(&mut variables, &env);
        add_defaults(&mut variables, &[], &Port::choose("variables", true));
        move |name| String::from_utf8(variables[name].clone()).unwrap()
    }

    #[test]
    fn paths_are_expanded_and_other_values_are_literal() {
        let (large, bomb) = ("x".repeat(20_000), "$LARGE".repeat(1000));
        let cases = [
            ("PATH", "$HOME/bin:${ROCM_PATH}/bin:$VENV/bin:$PATH", "/run/bin:/run/rocm/bin:/run/venv/bin:/bin"),
            ("ROCM_PATH", "$HOME/rocm", "/run/rocm"),
            ("VENV", "${HOME}/venv", "/run/venv"),
            ("LD_LIBRARY_PATH", "$ORIGIN/库:$LD_LIBRARY_PATH", "$ORIGIN/库"),
            ("JSON_PATH", "$.a[${]$", "$.a[${]$"),
            ("TEXT", "$HOME costs $5 in $HOME/x", "$HOME costs $5 in $HOME/x"),
            ("LARGE", &large, &large),
            ("BOMB_PATH", &bomb, &bomb),
        ];
        let value_of = with_task(&cases.map(|(name, value, _)| (name, value)));
        for (name, _, expected) in cases {
            assert_eq!(value_of(name), expected, "{name}");
        }
    }

    #[test]
    fn an_environment_is_activated_in_every_shell_and_keeps_what_the_site_adds() {
        let site = [("PWD", "/run"), ("PATH", "/bin"), ("PYTHONPATH", "/site"), ("BASH_ENV", "/lmod")];
        let mut variables: Variables = site.map(|(name, value)| (name.to_owned(), value.into())).into();
        let env = [("CAUSEWAY_ENVIRONMENT", "$PWD/e"), ("PATH", "$PWD/e/bin:$PATH"), ("PYTHONPATH", "lib:$PYTHONPATH")];
        let env: BTreeMap<_, _> = env.map(|(name, value)| (name.to_owned(), value.to_owned())).into();

        add_task(&mut variables, &env);
        add_defaults(&mut variables, &[], &Port::choose("activation", true));

        let names = ["BASH_ENV", "CAUSEWAY_BASH_ENV", "CAUSEWAY_PATH", "PYTHONPATH", "CAUSEWAY_BASE_PYTHONPATH"];
        let expected = ["/run/e/bin/causeway-activate.sh", "/lmod", "/run/e/bin:/bin", "lib:/site", "/site"];
        assert_eq!(names.map(|name| text(&variables, name).unwrap()), expected);
    }

    #[test]
    fn the_tasks_values_win_over_defaults() {
        let value_of = with_task(&[("MASTER_PORT", "1234"), ("OMP_NUM_THREADS", "7"), ("PYTHONUNBUFFERED", "")]);
        let values = ["PET_MASTER_PORT", "OMP_NUM_THREADS", "PYTHONUNBUFFERED", "MAX_JOBS"].map(value_of);
        assert_eq!(values, ["1234", "7", "", "1"]);
    }

    #[test]
    fn a_rank_gets_the_options_of_torchrun() {
        let addresses = [(FIRST_ADDRESS_VARIABLE, "192.0.2.1"), (OWN_ADDRESS_VARIABLE, "127.0.0.1")];
        let value_of =
            with_task(&[[(RANKS_VARIABLE, "4"), (RANK_VARIABLE, "3")], addresses, [(CHIPS, "8"); 2]].concat());
        let names = ["PET_NNODES", "PET_NODE_RANK", "PET_MASTER_ADDR", "PET_NPROC_PER_NODE", "GLOO_SOCKET_IFNAME"];
        assert_eq!(names.map(value_of), ["4", "3", "192.0.2.1", "8", "lo"]);
    }

    #[test]
    fn the_cores_are_divided_among_the_chips() {
        let torchrun = ["torchrun".to_owned()];
        assert_eq!([threads(96, 8.0, &torchrun), threads(4, 8.0, &[]), threads(6, 0.5, &[])], [12, 1, 6]);
        assert_eq!([threads(16, 0.0, &[]), threads(16, 0.0, &torchrun)], [16, 1]);
    }
}
