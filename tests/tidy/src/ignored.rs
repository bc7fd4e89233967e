//! Every ignored test belongs to a make target: its reason names the target, and that target's command selects it.

use crate::rules::sources;
use crate::{fail_on, root};

/// The commands of `make TARGET`. For `make backends BACKENDS=NAME`, those of that backend's script.
fn commands(target: &str, variable: Option<&str>) -> String {
    let read = |path: &str| std::fs::read_to_string(root().join(path)).unwrap_or_default().replace("\\\n", " ");

    if let Some(names) = variable.and_then(|variable| variable.strip_prefix("BACKENDS=")) {
        // With several backends, the trial is the ring between them.
        let name = if names.starts_with('\'') { "ring" } else { names };
        return read(&format!("scripts/backends/{name}.sh"));
    }

    let makefile = read("Makefile");
    let rule = makefile.lines().skip_while(|line| !line.starts_with(&format!("{target}:"))).skip(1);
    let recipe = rule.take_while(|line| line.starts_with('\t')).collect::<Vec<_>>().join("\n");

    match target {
        "record-release" => read("scripts/record-release.py"),
        _ => recipe,
    }
}

/// Whether a line of `commands` has a filter that matches the test's `path`, and no `--skip` that does.
fn selects(commands: &str, path: &str) -> bool {
    let selects_in = |line: &str| {
        let words: Vec<&str> = line.split([' ', '\t', '"', ')', ',', ']']).filter(|word| !word.is_empty()).collect();
        let is_filter = |word: &str| word.contains("::") || word.contains('_') || path.ends_with(&format!("::{word}"));

        let mut matches = words.windows(2).filter(|pair| is_filter(pair[1]) && path.contains(pair[1])).peekable();
        matches.peek().is_some() && matches.all(|pair| pair[0] != "--skip")
    };
    commands.contains("ignored") && commands.lines().any(selects_in)
}

/// The test's path as a filter sees it, as far as the file's path shows it.
fn test_path(file: &str, signature: &str) -> String {
    let module = file.trim_end_matches(".rs").trim_end_matches("/mod").replace('/', "::");
    let name = signature.split("fn ").nth(1).and_then(|rest| rest.split('(').next()).unwrap_or_default();
    format!("{module}::{name}")
}

#[test]
fn every_ignored_test_belongs_to_a_make_target() {
    let mut problems = Vec::new();
    let mut count = 0;

    for source in sources() {
        for (start, _) in source.text.match_indices("#[ignore") {
            let line_start = source.text[..start].rsplit('\n').next().unwrap_or_default();
            if !line_start.trim().is_empty() {
                continue;
            }
            count += 1;

            let (attribute, rest) = source.text[start..].split_once('\n').expect("a function follows");
            let path = test_path(&source.path, rest);
            let invocation = attribute.split_once("make ").map_or("", |(_, invocation)| invocation);
            let mut words = invocation.split([' ', '`', '"']);

            match words.next().filter(|target| !target.is_empty()) {
                None => problems.push(format!("{path}: the reason for ignoring it must name `make TARGET`")),
                Some(target) if !selects(&commands(target, words.next()), &path) => {
                    problems.push(format!("{path}: `make {target}` does not run it"));
                }
                Some(_) => {}
            }
        }
    }

    assert!(count > 50, "the ignored tests were not found");
    fail_on(problems);
}

#[test]
fn a_skipped_or_unmatched_test_is_not_selected() {
    let command = "cargo test -- slurm:: --ignored --skip g_short";

    assert!(selects(command, "adapter_platforms::slurm::a_conforms"));
    assert!(!selects(command, "adapter_platforms::slurm::g_short_tasks"));
    assert!(!selects(command, "adapter_platforms::vmware::conforms"));
    assert!(!selects("cargo test -- slurm::", "adapter_platforms::slurm::a_conforms"));
}
