//! Makes every shell of a run read the activation script of the task's environment, `activate.sh` of its build.
//!
//! A script's bash reads `BASH_ENV` after its profiles. An interactive one, as in tmux, runs `PROMPT_COMMAND`.

use super::variables::Variables;

const ENVIRONMENT: &str = "CAUSEWAY_ENVIRONMENT";
const SCRIPT: &[u8] = b"/bin/causeway-activate.sh";
const AT_PROMPT: &[u8] = br#"[ -n "${causeway_is_active-}" ] || . "$CAUSEWAY_ENVIRONMENT/bin/causeway-activate.sh""#;

/// Notes the packages of the site or image, which Python is to search after the environment's. Call this before the
/// task's variables are added.
pub(super) fn set_base_aside(variables: &mut Variables) {
    variables.remove("PYTHONHOME");
    if let Some(inherited) = variables.get("PYTHONPATH").cloned() {
        variables.insert("CAUSEWAY_BASE_PYTHONPATH".to_owned(), inherited);
    }

    // The script would take these for an environment that the user has activated.
    variables.remove("VIRTUAL_ENV");
    variables.remove("CONDA_PREFIX");
    variables.remove("CONDA_SHLVL");
}

pub(super) fn is_environment(name: &str) -> bool {
    name == ENVIRONMENT
}

/// Call this once `PATH` is complete.
pub(super) fn hook_shells(variables: &mut Variables) {
    let Some(folder) = variables.get(ENVIRONMENT) else { return };
    let script = [folder.as_slice(), SCRIPT].concat();

    // Lmod and NVIDIA's images have such a file too. The script reads it.
    if let Some(earlier) = variables.insert("BASH_ENV".to_owned(), script) {
        variables.insert("CAUSEWAY_BASH_ENV".to_owned(), earlier);
    }

    let mut at_prompt = AT_PROMPT.to_vec();
    if let Some(earlier) = variables.get("PROMPT_COMMAND") {
        at_prompt.push(b'\n');
        at_prompt.extend(earlier);
    }
    variables.insert("PROMPT_COMMAND".to_owned(), at_prompt);

    let path = variables.get("PATH").cloned().unwrap_or_default();
    variables.insert("CAUSEWAY_PATH".to_owned(), path);
}
