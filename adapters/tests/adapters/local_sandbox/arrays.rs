//! The elements of an array, which share one unpacked copy of their inputs if the node is root.

use super::machine::{Machine, User, log, on_machine, shell};
use crate::common::end;
use adapter_builtin::local::{LocalAdapter, Network};
use adapter_contract::contract::{Adapter as _, LogStream, RunEnd, RunInput, RunKey, RunOutput};
use adapter_contract::job::{RunArchive, RunOptions};
use adapter_files::outputs::report::LEFT_BEHIND_OUTPUT;
use cpi::ids::ContentDigest;
use cpi::task::job::ARRAY_ID_VARIABLE;
use std::process::Command;

for_both_users!(an_element_has_a_writable_folder_that_no_other_sees);

const MAKE_CODE: &str = "mkdir -p code/lib && cd code && echo one > lib/a.py && echo two > b.py && echo true > run.sh \
    && head -c 200000 /dev/zero > table && chmod 640 b.py && touch -d 2020-01-01 b.py && tar -cf ../code.tar .";

async fn element(machine: &Machine, adapter: &LocalAdapter, script: &str, outputs: &[&str]) -> (RunKey, RunEnd) {
    let source = machine.home.join("code.tar");
    let digest = ContentDigest::of(&std::fs::read(&source).unwrap());

    let mut request = shell(&format!("set -e; {script}"));
    request.env.insert(ARRAY_ID_VARIABLE.to_owned(), "array".to_owned());
    request.inputs = vec![RunInput { path: "code.tar".to_owned(), source, digest, executable: false }];
    request.outputs = outputs.iter().map(|path| RunOutput { path: (*path).to_owned(), optional: true }).collect();
    let archives = vec![RunArchive { input: "code.tar".to_owned(), into: ".".to_owned() }];

    let key = request.key;
    adapter.submit_job(request, RunOptions { archives, ..RunOptions::default() }).await.unwrap();
    let ended = end(adapter, key).await;
    assert_eq!(ended.reason, None, "{}", log(adapter, key, LogStream::Stderr).await);
    (key, ended)
}

async fn an_element_has_a_writable_folder_that_no_other_sees(machine: Machine) {
    assert!(Command::new("sh").args(["-c", MAKE_CODE]).current_dir(&machine.home).status().unwrap().success());
    let adapter = machine.open(Network::Host, |_| {}).await;

    let describe = "find . ! -user $(id -u); stat -c '%a %y' b.py; cat lib/a.py b.py; ls";
    let (first, _) = element(&machine, &adapter, describe, &[]).await;
    let described = log(&adapter, first, LogStream::Stdout).await;

    let changes = "echo more >> b.py; chmod +x run.sh; ./run.sh; mv run.sh moved.sh; echo new > new; \
        python3 -c 'import os; os.rename(\"lib\", \"results\")'; ln -s table result";
    let (_, ended) = element(&machine, &adapter, changes, &["results/a.py", "result", LEFT_BEHIND_OUTPUT]).await;

    let [renamed, linked, left_behind] = &ended.outputs[..] else { panic!("{:?}", ended.outputs) };
    assert_eq!(std::fs::read(&renamed.source).unwrap(), b"one\n");
    assert_eq!(std::fs::read(&linked.source).unwrap().len(), 200_000);
    let names = Command::new("tar").arg("-tf").arg(&left_behind.source).output().unwrap().stdout;
    assert_eq!(String::from_utf8(names).unwrap(), "b.py\nnew\n");

    let (third, _) = element(&machine, &adapter, describe, &[]).await;
    assert_eq!(log(&adapter, third, LogStream::Stdout).await, described);

    let has_own_copy = adapter.folder(third).join("work/table").exists();
    assert_eq!(has_own_copy, !matches!(machine.user, User::Root));
}
