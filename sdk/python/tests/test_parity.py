"""The CLI and the SDK send the files that Git sees, and fetch results by the same rules. Needs a node, like test_live."""

import logging
import os
import subprocess
from json import dumps
from pathlib import Path

import pytest

from causeway import CausewayError, Client

LIST = r"find . -name .causeway -prune -o ! -type d -printf '%P %T@\n'"
REPOSITORY = r"""
git config --global user.name a; git config --global user.email a@example.org
git config --global core.excludesFile '~/ignore'; echo '*.swp' > ~/ignore
git init -q lib; cd lib; echo '*.o' > .gitignore; touch a.log kept.o; git add -f .; git commit -qm a; cd ..
git init -q main; cd main; mkdir -p lab/build/deep
printf '%s\n' .env '*.log' '!keep.log' build/ /lab/top '*.{a,b}' 'v[[:digit:]]' 'doc/**' '**/x/*.c' '\#*' > .gitignore
echo private >> .git/info/exclude; touch lab/tracked.log lab/build/deep/tracked; git add -f .; git commit -qm a
git worktree add -q ../tree; cd ../tree/lab; git -c protocol.file.allow=always submodule add -q "$HOME/lib" lib
mkdir -p sub/x/y only/in doc; printf '*\n!*/\n!*.py\n' > only/.gitignore; head -c 300000 /dev/zero > large
touch .env a.log keep.log private a.swp top sub/top sub/build f.a v1 vx '#a' 数据 doc/a sub/x/a.c sub/x/y/a.c
touch build/new build/deep/keep.log lib/new.o lib/new.log lib/b.swp only/in/a.py only/in/a.txt
ln -s large link; touch -d '2020-01-02 03:04:05.678' large vx
"""


def shell(script):
    return subprocess.run(["sh", "-ec", script], stdout=subprocess.PIPE, text=True, check=True).stdout


class Cli:
    """The calls of `Client` that these tests use, made with the program."""

    def _run(self, *arguments, code=0, **options):
        flags = [
            f"--{name.replace('_', '-')}" + ("" if value is True else f"={value}") for name, value in options.items()
        ]
        command = [os.environ["CAUSEWAY_PROGRAM"], "task", *("-" if type(one) is dict else one for one in arguments)]
        done = subprocess.run(command + flags, input=dumps(arguments[1]), capture_output=True, text=True, check=False)
        logging.getLogger("causeway").warning(done.stderr)
        if done.returncode != code:
            raise CausewayError(done.stderr)
        return done.stdout

    def plan(self, document):
        return self._run("plan", document, "-o", "name", code=1).strip()

    def submit(self, document, **options):
        return self._run("run", document, "-o", "name", **options).strip()

    def outputs(self, task, folder):
        self._run("artifacts", task, output=folder)


@pytest.fixture(params=[Cli, Client])
def user(request, tmp_path, monkeypatch):
    for name in ["HOME", "XDG_CONFIG_HOME", "XDG_STATE_HOME"]:
        monkeypatch.setenv(name, str(tmp_path))
    for name in [name for name in os.environ if name.startswith("GIT_")]:
        monkeypatch.delenv(name)
    monkeypatch.chdir(tmp_path)
    return request.param()


def printed(task):
    with Client() as client:
        return client.logs(client.wait(task, timeout=120), stream="stdout").splitlines()


def test_the_workdir_is_what_git_sees_with_its_times(user, caplog):
    shell(REPOSITORY)
    os.chdir("tree/lab")
    visible = "git -c core.quotePath=off ls-files -co --exclude-standard"
    names = shell(f"{visible}; cd lib; {visible} | sed s,^,lib/,").splitlines()
    expected = sorted(line for line in shell(LIST).splitlines() if line.split()[0] in names)
    assert len(expected) == 17
    document, key = {"name": "git", "workdir": ".", "run": LIST}, f"touch-{type(user).__name__}"
    plan = user.plan(document)
    shell("touch large vx")
    task = user.submit(document, plan=plan, idempotency_key=key)
    assert sorted(printed(task)) == expected
    assert ".env" in caplog.text
    again = user.submit(document, idempotency_key=key)
    assert getattr(again, "id", again) == getattr(task, "id", task)
    shell("echo edit > vx")
    with pytest.raises(CausewayError, match="key"):
        user.submit(document, idempotency_key=key)


@pytest.mark.parametrize("files", [{"workdir": "."}, {"inputs": ["new.py"]}])
def test_a_file_that_git_does_not_track_makes_the_commit_dirty(user, files):
    shell("git init -q lab; git -C lab -c user.name=a -c user.email=a@example.org commit -qm a --allow-empty")
    os.chdir("lab")
    shell("echo new > new.py")
    task = user.submit({"name": "dirty", "run": "true", **files})

    with Client() as client:
        assert client.row(client.wait(task, timeout=120)).git_commit == shell("git rev-parse HEAD").strip() + "-dirty"


def test_named_inputs_are_sent_with_their_contents(user):
    shell(r"""git init -q; printf '*\n.env\n' > .gitignore; mkdir -p cache/blobs cache/main raw work/data; cd work
        echo w > ../cache/blobs/1f; ln -s ../blobs/1f ../cache/main/model; echo r > ../raw/a; ln -s ../raw link
        echo d > data/a; touch data/.gitkeep .env; printf '*\n!.git*\n' > data/.gitignore; echo m > main""")
    os.chdir("work")
    inputs = ["data", "link", {"path": "m", "from": "../cache/main"}, {"path": "p", "from": "../cache/m*/*"}]
    document = {"name": "named", "workdir": ".", "run": "test ! -e .env; cat main data/a link/a m/model p/main/model"}
    assert printed(user.submit({**document, "inputs": inputs})) == list("mdrww")
    document["run"] = "cat link/a"
    with pytest.raises(CausewayError, match=r"follow.links"):
        user.submit(document)
    assert printed(user.submit(document, follow_links=True)) == ["r"]
    shell("ln -s ../work ../raw/back; ln -s . ../raw/loop")
    with pytest.raises(CausewayError, match="contains it"):
        user.submit(document, follow_links=True)


def test_credentials_are_sent_only_if_they_are_named(user, caplog):
    shell(r"""mkdir -p work/.aws work/.ssh work/certs work/conf work/lib/.env data; cd work
        key='-----BEGIN EC PRIVATE KEY-----'; printf '\357\273\277%s\r\n' "$key" > .ssh/id
        printf '%s\n' "$key" | tee certs/tls.key conf/a.pem conf/b.pem conf/c.pem conf/d ../data/deploy > /dev/null
        printf '%s\n' '-----BEGIN CERTIFICATE-----' > certs/ca.pem; cat certs/ca.pem certs/tls.key > conf/both
        printf '{"private_key": "%s"}' "$key" > conf/account.json; printf 'KEY = (\n%s' "$key" > lib/.env/quoted.py
        touch .aws/credentials .env .env.example .netrc .ssh/id.pub lib/prod.env ../data/rows ../data/.env
        printf '!.aws/\n!/.netrc\n!lib/**\n' > .causewayignore""")
    os.chdir("work")
    inputs = ["certs", "conf/a.pem", "conf/b.*", {"path": "data", "from": "../data"}]
    command = ["sh", "-c", "test ! -e .env && " + LIST, ".", "--key=./conf/c.pem"]

    task = user.submit({"name": "keys", "workdir": ".", "command": command, "inputs": inputs})
    public = [".causewayignore", ".env.example", ".ssh/id.pub", "certs/ca.pem", "data/rows", "lib/.env/quoted.py"]
    named = [".aws/credentials", ".netrc", "certs/tls.key", "conf/a.pem", "conf/b.pem", "conf/c.pem"]
    assert sorted(line.split()[0] for line in printed(task)) == sorted(public + named)

    warnings = caplog.text.replace('"', "").replace("'", "")
    withheld = ".env, .ssh/id, conf/account.json, conf/both, conf/d, lib/prod.env"
    assert f"workdir: credentials are not sent: {withheld};" in warnings
    assert "input data: credentials are not sent: .env, deploy;" in warnings


@pytest.mark.parametrize("fetcher", [Cli, Client])
def test_a_download_undoes_no_local_change(user, fetcher, caplog):
    shell(
        "mkdir -p work/r other/r; cd work; echo old | tee r/mine r/theirs r/both r/gone one; echo x > ../other/r/mine"
    )
    os.chdir("work")
    run = "echo run | tee r/theirs r/both r/new r/added"
    task = Client().wait(user.submit({"name": "merge", "workdir": ".", "run": run, "outputs": ["r/", "one"]})).id
    shell("echo edit | tee r/mine r/both r/added one; rm r/gone")
    for folder in [".", ".", "../other"]:
        fetcher().outputs(task, folder)

    def holding(text, folder):
        return sorted(path.name for path in Path(folder).rglob("*") if path.is_file() and path.read_text() == text)

    assert holding("edit\n", ".") == ["added", "both", "mine", "one"]
    assert holding("run\n", ".") == [f"added.from-{task[-8:]}", f"both.from-{task[-8:]}", "new", "theirs"]
    assert (holding("old\n", "."), holding("old\n", "../other")) == ([], ["gone", "mine"])
    assert f"both.from-{task[-8:]}" in caplog.text
