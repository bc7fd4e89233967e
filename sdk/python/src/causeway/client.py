"""The client."""

import codecs
import json
import logging
import math
import os
import shutil
import subprocess
import time
import uuid
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Self
from urllib.parse import quote

from . import _program
from ._addresses import Address, Option, Recipe, address_text, recipes, repeated_document, task_path
from ._chips import Chips
from ._chunks import CHUNKED_BYTES_MIN
from ._datasets import DatasetCalls, warn_of_unpurged
from ._extension import Extension
from ._http import Connection, Outage
from ._inputs import Inputs
from ._login import forget_login, new_token, save_login
from ._machines import Machines
from ._merge import Merge
from ._outputs import save
from ._places import PlaceCalls
from ._portable import Names
from ._quotes import Confirm, check_residency, is_outdated, quote_parameter, request_quote, start_quoted
from ._services import Services
from ._spending import Approvals, Estimate, Quote, estimate, up_to_parameter
from ._streams import Forward, execute
from ._table import TableCalls
from ._volumes import Volumes
from ._workspaces import Workspaces
from .errors import ApiError, CausewayError, TaskFailed, WaitTimeout
from .models import (
    Artifact,
    Booking,
    BookingOffer,
    Checkpoint,
    Json,
    LogEntry,
    Plan,
    Purchase,
    RunReport,
    Stream,
    Task,
    Usage,
)

Document = Mapping[str, Any] | str | os.PathLike[str]
"""A task document, or the path of a YAML or JSON file that has one."""

DOCUMENT_BYTES_MAX = 128 << 10
# The event id that precedes the log of a task's first run.
LOG_START = "start:0:0"
CHECKPOINT_POLL_SECONDS = 60
FAILURE_LINES = 20
FAILURE_CHARS_MAX = 1 << 16
_STORED_NAMES = {"Prefer": "stored-names"}
_DIGESTS_MAX = 1000


class Client(PlaceCalls, DatasetCalls, TableCalls):
    """A client of one node.

    Arguments default to CAUSEWAY_ADDR, CAUSEWAY_TOKEN, CAUSEWAY_PROJECT and CAUSEWAY_CA_FILE, and then to the context
    that `login` or `causeway login` saved. A task is given as a `Task`, or by its id, short id, name or address:
    `task:NAME`, `data:NAME@VERSION` for the task that wrote it, or `service:NAME` for one of its current replicas.

    Each call that starts paid work is held to the node's quote for it. Its `confirm` gets that `StartQuote` first, and
    the call raises `QuoteDeclined` unless it returns true.
    """

    # Whether a `workdir` is sent without the files that submitit keeps for each job.
    _skips_job_files = False

    def __init__(
        self,
        address: str | None = None,
        token: str | None = None,
        *,
        project: str | None = None,
        ca_file: str | None = None,
    ) -> None:
        self._connection = Connection(address, token, project, ca_file)
        self.volumes = Volumes(self._connection)
        self.workspaces = Workspaces(self._connection)
        self.machines = Machines(self._connection)
        self.chips = Chips(self._connection)
        self.services = Services(self._connection, _source)
        self.approvals = Approvals(self._connection)
        self._submitted: dict[str, float] = {}
        self._reported: dict[str, set[str]] = {}

    @classmethod
    def login(
        cls,
        user: str | None = None,
        password: str | None = None,
        *,
        address: str | None = None,
        sso: bool = False,
        project: str | None = None,
        ca_file: str | None = None,
        save: bool = True,
    ) -> Self:
        """Logs in as `user`, or with single sign-on, and returns a client. It prompts for a password that is not given.

        With `save`, later clients and the CLI use this login too. The address defaults to that of the saved login.
        """
        if sso == (user is not None):
            raise CausewayError("give either a user or sso=True")
        node = Connection(address, None, None, ca_file, logs_in=True)
        token = new_token(node, user, password)
        client = cls(str(node.http.base_url), token, project=project, ca_file=node.ca_file)
        if save:
            project = save_login(client._connection, "sso" if sso else "password", project)
            if project:
                client._connection.http.headers.setdefault("X-Project", project)
        return client

    def logout(self) -> None:
        """Ends this client's session, and removes it from the saved logins."""
        forget_login(self._connection.token)
        self._connection.call("DELETE", "/v1/sessions/current")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._connection.http.close()

    def plan(self, document: Document, *, follow_links: bool = False, fresh: bool | None = None) -> Plan:
        """Asks the regions for offers. Nothing is uploaded or submitted."""
        with self._prepared(document, follow_links, fresh, None) as (resolved, inputs):
            plan = Plan.parse(self._connection.call("POST", "/v1/plans", json=resolved))
            return replace(plan, _file_index=inputs.index)

    def estimate(self, document: Document, *, follow_links: bool = False, fresh: bool | None = None) -> Estimate:
        """Returns the most that a task or a whole array costs. Nothing is uploaded or submitted."""
        with self._prepared(document, follow_links, fresh, None) as (resolved, _):
            return estimate(self._connection, "tasks", resolved)

    def submit(
        self,
        document: Document,
        *,
        plan: Plan | None = None,
        idempotency_key: str | None = None,
        resume: Task | str | None = None,
        checkpoint: Checkpoint | int | str | None = None,
        follow_links: bool = False,
        up_to: Estimate | None = None,
        fresh: bool | None = None,
        confirm: Confirm | None = None,
        git_commit: str | None = None,
    ) -> Task:
        """Uploads the local inputs and submits a task, exactly as in `plan` if that is given.

        Paths are relative to the document's file, or to the current folder. Repeating a submission with the same
        `idempotency_key` returns the same task. With `resume`, the task starts from that task's latest checkpoint, or
        from `checkpoint`. `follow_links` sends the targets of links that leave a folder. With `up_to`, a result of
        `estimate`, the task is charged no more than that, even if prices have risen since. With `confirm`, it is
        refused with `plan_changed` if it would start at a higher price than the confirmed offer.

        The `workdir` is sent without a checkpoint that `outputs` or `attach` has put there, so that the run starts
        fresh. Any other files in the checkpoint's place are sent, with a warning. `fresh=True` leaves out both kinds,
        and `fresh=False` sends both.

        `git_commit` is recorded in place of the folder's commit. An empty one records none.
        """
        has_terms = plan is not None or up_to is not None
        if has_terms and confirm is not None:
            raise ValueError("confirm cannot be combined with plan or up_to")

        began = time.time()
        params = _given(plan=plan and plan.id, resume=resume and self.get(resume).id, checkpoint=_selector(checkpoint))
        params |= up_to_parameter(up_to)
        call = self._connection.call_when_ready if resume else self._connection.call

        with self._prepared(document, follow_links, fresh, plan) as (resolved, inputs):
            # An offer that nobody looks at is not held, so that it blocks no other user during the upload.
            query = params | {"hold": confirm is not None}
            quoted = None if has_terms else request_quote(call, "/v1/tasks:quote", resolved, confirm, query)
            if quoted is None and inputs.has_uploads():
                check_residency(self._connection, resolved)
            inputs.upload()

        headers = {"Idempotency-Key": idempotency_key or uuid.uuid4().hex}
        if commit := inputs.git_commit if git_commit is None else git_commit:
            headers["X-Git-Commit"] = commit

        def post(terms: Json) -> Task:
            return Task.parse(call("POST", "/v1/tasks", json=resolved, headers=headers, params=params | terms))

        try:
            task = post(quote_parameter(quoted))
        except ApiError as error:
            if quoted is None or confirm is not None or not is_outdated(error):
                raise
            # Tasks that a script submits at once take each other's offers. The ceiling still holds.
            task = post(up_to_parameter(quoted))

        if idempotency_key is None:
            self._submitted[task.id] = began
        _warn(task, task.warnings)
        return task

    def rerun(
        self,
        address: Address,
        command: str | Sequence[str] = (),
        *,
        latest: bool = False,
        follow_links: bool = False,
        idempotency_key: str | None = None,
        confirm: Confirm | None = None,
        **options: Option,
    ) -> Task:
        """Submits a task again with its code, inputs and settings, as `causeway run --from` does.

        From a dataset's address, the task that wrote it runs again, and returns the outputs that went to datasets or
        buckets. With `latest`, it reads the latest versions of its datasets. `command` and `options` override its
        settings. Those are the options of `causeway run`, as in `memory="8G", env={"SEED": 7}, in_="dalian"`.
        """
        text = address_text(address)
        words = [command] if isinstance(command, str) else command
        document = repeated_document(self._connection, text, words, {**options, "latest": latest})

        # The commit is that of the code, which need not be the current folder's.
        commit = None
        if not options.get("workdir"):
            commit = self.row(text.partition("/")[0] if text.startswith("task:") else text).git_commit or ""
        if commit and any(options.get(name) for name in ("input", "environment", "no_workdir")):
            commit = commit.removesuffix("-dirty") + "-dirty"

        return self.submit(
            document, follow_links=follow_links, idempotency_key=idempotency_key, confirm=confirm, git_commit=commit
        )

    def show(self, address: Address) -> list[Recipe]:
        """Returns the recipe of a task, a dataset's version or a service, and then those of its nearest ancestors."""
        return recipes(self._connection, address)

    def download(self, address: Address, folder: str | os.PathLike[str], *, code: bool = False) -> None:
        """Saves a task's outputs or a dataset in `folder`, as `causeway get` does. An address may end in a path in them.

        With `code`, saves the code and the other uploads of the task that made it. `folder` must then be new or empty.
        """
        text = address_text(address)
        if text.startswith("data:") and not code:
            self.download_dataset(text, folder)
            return

        # The program would take `-` for its standard output.
        _program.run(self._connection, "get", *(["--code"] if code else []), "--", text, os.path.abspath(folder))

    def retry(
        self,
        task: Task | str,
        *,
        max_runtime: str | None = None,
        memory: str | None = None,
        storage: str | None = None,
        checkpoint: Checkpoint | int | str | None = None,
        fresh: bool = False,
        confirm: Confirm | None = None,
    ) -> Task:
        """Runs a failed or cancelled task again, from its checkpoint unless `fresh`, and returns the new task.

        An array keeps its id, repeats its failed elements, and takes no options.
        """
        body = _given(max_runtime=max_runtime, memory=memory, storage=storage)
        body |= _given(checkpoint=_selector(checkpoint), fresh=fresh or None)
        # A name moves on to the new task, and the request may be repeated.
        path = self._path(self.get(task)) + "/retry"
        return Task.parse(start_quoted(self._connection, path, body, confirm, waits_for_files=True))

    def extend(
        self,
        task: Task | str,
        *,
        by: timedelta | None = None,
        to: timedelta | None = None,
        confirm: Confirm | None = None,
    ) -> Extension:
        """Gives a task that waits or runs more time: `by` so much, or `to` a whole limit. Its quote grows with it.

        Repeating a call with `to` adds nothing.
        """
        if (by is None) == (to is None):
            raise ValueError("give either by or to")

        found = self.get(task)
        seconds = math.ceil((by or to or timedelta()).total_seconds())
        body = {"max_runtime_s": seconds if by is None else self.purchase(found).max_runtime_s + seconds}

        extension = Extension.parse(start_quoted(self._connection, self._path(found) + "/extend", body, confirm))
        if extension.cause is not None:
            _warn(found, [f"it continues from its checkpoint, as this run cannot be lengthened: {extension.cause}"])
        return extension

    def get_quote(self, task: Task | str) -> Quote:
        """Returns the most that a task, or each element of an array, is charged."""
        return Quote.parse(self._connection.call("GET", self._path(task) + "/quote"))

    def raise_quote(self, task: Task | str, *, total_micro: int | None = None, currency: str | None = None) -> Quote:
        """Raises a task's quote to a total in millionths or, without one, to what the task needs to finish."""
        if (total_micro is None) != (currency is None):
            raise ValueError("give both total_micro and currency, or neither")
        body = {} if total_micro is None else {"to": {"currency": currency, "total_micro": total_micro}}
        return Quote.parse(self._connection.call("POST", self._path(task) + "/raise", json=body))

    def purchase(self, task: Task | str) -> Purchase:
        """Returns a task's amounts, time limit and price. They are estimates until it is placed."""
        return Purchase.parse(self._connection.call("GET", self._path(task) + "/purchase"))

    def usage(self, task: Task | str) -> Usage:
        """Returns the cores, memory, disk and chips that a task uses: now, over time, and in sum."""
        return Usage.parse(self._connection.call("GET", self._path(task) + "/usage"))

    def exec(
        self,
        task: Task | str,
        command: str | Sequence[str],
        *,
        input: bytes | str = b"",
        rank: int = 0,
        timeout: float | None = None,
    ) -> subprocess.CompletedProcess[bytes]:
        """Runs a command, or a shell script, inside a running task. Returns its exit code and all its output."""
        data = input.encode() if isinstance(input, str) else input
        return execute(self._connection, self._path(task), command, data, rank, timeout)

    def forward(self, task: Task | str, port: int, *, local_port: int = 0, rank: int = 0) -> Forward:
        """Makes a port of a running task reachable at `127.0.0.1:result.port`, until the result is closed."""
        return Forward(self._connection, self._path(self.get(task)), port, local_port, rank)

    def get(self, task: Task | str) -> Task:
        """Returns a task's current status."""
        return Task.parse(self._connection.call("GET", self._path(task)))

    def cancel(self, task: Task | str) -> Task:
        """Asks a task to stop, and returns at once."""
        return Task.parse(self._connection.call("POST", _exact_path(task) + "/cancel", json={}))

    def wait(self, task: Task | str, *, timeout: float | None = None, check: bool = True) -> Task:
        """Waits for a task's end, for at most `timeout` seconds. With `check`, raises `TaskFailed` unless it succeeds."""
        began = time.monotonic()
        deadline, next_poll = math.inf if timeout is None else began + timeout, CHECKPOINT_POLL_SECONDS
        reported: set[str] = set()
        build = task.environment_build if isinstance(task, Task) else None
        while not (task := self._get_by(task, deadline)).ended:
            waited = time.monotonic() - began
            if waited >= next_poll:
                next_poll = int(waited) + CHECKPOINT_POLL_SECONDS
                reported = self._report(task, reported)
            if timeout is not None and waited >= timeout:
                raise WaitTimeout(f"task {task.id} is still {task.state} after {timeout} s")
            time.sleep(min(0.05 + waited / 10, 2.0))
        self._reported[task.id] = self._report(task, reported)
        if check and task.state != "succeeded":
            raise TaskFailed(task, self._last_lines(task) or self._last_lines_of_build(task, build))
        return task

    def attach(self, task: Task | str, folder: str | os.PathLike[str] = ".", *, tail: int = 100) -> list[Path]:
        """Prints a task's log from its last `tail` lines until its end, and downloads its outputs into `folder`.

        Each element of an array gets a folder, such as `3`, or `3-lr=0.1,seed=4` in a sweep. Afterwards, raises
        `TaskFailed` unless the task succeeded.
        """
        task = self.get(task)
        is_array = bool(task.raw.get("array"))
        if not is_array and (task.raw["runs"] or not task.ended):
            for text in self.follow(task, tail=tail if task.raw["runs"] else None):
                print(text, end="", flush=True)

        task = self.wait(task, check=False)
        written = self.outputs(task, folder) if is_array or task.raw["runs"] else []
        if task.state != "succeeded":
            raise TaskFailed(task, self._last_lines(task))
        return written

    def log_entries(
        self,
        task: Task | str,
        *,
        stream: Stream | None = None,
        tail: int | None = None,
        follow: bool = False,
        rank: int | None = None,
    ) -> Iterator[LogEntry]:
        """Yields what a task wrote, by default to both streams. With `follow`, continues until the task ends.

        `rank` selects one server of a task that has several.
        """
        is_new = isinstance(task, Task) and not task.ended and task.raw.get("runs", 0) <= 1
        path = self._path(self._get_by(task, math.inf) if follow else self.get(task)) + "/logs:merged"
        params = _given(stream=stream, tail=tail, rank=rank)
        if not follow:
            with self._connection.open("GET", path, params=params) as response:
                yield from (LogEntry.parse(json.loads(line)) for line in response.iter_lines() if line)
            return
        after = LOG_START if is_new and tail is None else None
        for kind, data in self._connection.events(path, {**params, "follow": True}, after):
            if kind == "end":
                return
            if kind == "log":
                yield LogEntry.parse(data)

    def logs(
        self, task: Task | str, *, stream: Stream | None = None, tail: int | None = None, rank: int | None = None
    ) -> str:
        """Returns a task's log so far, or its last `tail` lines, decoded as UTF-8.

        The whole text is in memory. Read a log of gigabytes with `log_entries` or `follow`.
        """
        return "".join(_decoded(self.log_entries(task, stream=stream, tail=tail, rank=rank)))

    def follow(
        self, task: Task | str, *, stream: Stream | None = None, tail: int | None = None, rank: int | None = None
    ) -> Iterator[str]:
        """Yields the text of a task's log as it is written, until the task ends."""
        return _decoded(self.log_entries(task, stream=stream, tail=tail, follow=True, rank=rank))

    def artifacts(self, task: Task | str) -> list[Artifact]:
        """Lists an ended task's outputs, once the node has them."""
        page = self._connection.call_when_ready("GET", self._path(task) + "/artifacts", params={"wait": True})
        return [Artifact.parse(item) for item in page["items"]]

    def outputs(self, task: Task | str, folder: str | os.PathLike[str]) -> list[Path]:
        """Downloads an ended task's outputs into `folder`, also if it failed. Returns the places of the files.

        A local change is never undone. If the run changed the same file, its version is saved as NAME.from-SHORTID.
        New files that are not outputs are named in a warning, unless `wait` has done so.
        """
        task = self.get(task)
        if not task.ended:
            raise CausewayError(f"task {task.id} is still {task.state}: wait for it first")
        self._report_once(task)
        return self._save(self._stored_outputs(task), Path(folder), task, are_outputs=True)

    def reports(self, task: Task | str) -> list[RunReport]:
        """Returns the reports of the ended runs that have one, oldest first."""
        return [RunReport.parse(item) for item in self._connection.call("GET", self._path(task) + "/reports")["items"]]

    def left_behind(self, task: Task | str, folder: str | os.PathLike[str], *, run: int | None = None) -> list[Path]:
        """Like `outputs`, for the files that the provider keeps: those of `run`, or of the last run that left any."""
        task = self.get(task)
        kept = [report.kept for report in self.reports(task) if report.kept and run in (None, report.run)]
        if not kept:
            return []
        for artifact in kept[-1]:
            self._connection.call_when_ready("GET", self._path(task) + "/reports", params={"fetch": artifact.digest})
        return self._save(kept[-1], Path(folder), task)

    def checkpoints(self, task: Task | str) -> list[Checkpoint]:
        """Lists the checkpoints that are kept, newest first."""
        return [
            Checkpoint.parse(item) for item in self._connection.call("GET", self._path(task) + "/checkpoints")["items"]
        ]

    def download_checkpoint(
        self, task: Task | str, folder: str | os.PathLike[str], *, checkpoint: Checkpoint | int | str | None = None
    ) -> list[Path]:
        """Unpacks the latest checkpoint, or the one with this number or digest, over the files in `folder`.

        If the task has returned no outputs, those of that save are in `.causeway-outputs`.
        """
        params = _given(checkpoint=_selector(checkpoint))
        path = self._path(task) + "/checkpoint"
        found = Checkpoint.parse(self._connection.call_when_ready("GET", path, params=params, headers=_STORED_NAMES))
        written = self._save([Artifact("checkpoint", found.digest, found.size_bytes, False, ".")], Path(folder), None)

        # This download starts the checkpoint's expiry, so its outputs stay unless the task has returned later ones.
        if not self._connection.call("GET", self._path(task)).get("artifacts"):
            return written

        outputs = Path(folder, ".causeway-outputs")
        shutil.rmtree(outputs, ignore_errors=True)
        return [file for file in written if not file.is_relative_to(outputs)]

    def result_copies(self, task: Task | str) -> Json:
        """Returns which regions store a task's outputs and checkpoint, the bytes copied, and when they expire."""
        copies: Json = self._connection.call("GET", self._path(task) + "/results")
        return copies

    def keep_results(self, task: Task | str, duration: timedelta = timedelta(days=30)) -> None:
        """Keeps an ended task's files for `duration` from now, at most a year."""
        params = {"for": f"{int(duration.total_seconds())}s"}
        self._connection.call("POST", self._path(task) + "/results/keep", params=params)

    def delete_results(
        self, task: Task | str, *, inputs: bool = False, dry_run: bool = False, purge: bool = False
    ) -> int:
        """Deletes an ended task's outputs, logs and checkpoints, and optionally its inputs. Returns the bytes freed.

        A storage engine keeps the chunks for some days, for backups. `purge` removes them at once, in all regions,
        and erases the task's metrics too.
        """
        params = {"inputs": inputs, "dry_run": dry_run}
        if purge:
            params["purge"] = True

        deleted = self._connection.call("DELETE", _exact_path(task) + "/results", params=params)
        warn_of_unpurged(deleted.get("purge") or {})
        return int(deleted["freed_bytes"])

    def booking_offers(
        self,
        duration: timedelta,
        *,
        chip_model: str | None = None,
        chips: int | None = None,
        servers: int | None = None,
        start: datetime | None = None,
        region: str | None = None,
    ) -> list[BookingOffer]:
        """Asks the regions for whole servers from `start`, or from now. The cheapest that are on time come first."""
        params = _given(chip_model=chip_model, chips=chips, servers=servers, region=region)
        params |= _given(duration_s=round(duration.total_seconds()), **{"from": start and _time(start)})
        offers = self._connection.call("GET", "/v1/booking-offers", params=params)
        return [BookingOffer.parse(item) for item in offers["items"]]

    def book(self, name: str, offer: BookingOffer, *, confirm: Confirm | None = None) -> Booking:
        """Buys an offer at no more than its price. The state is `requested` until the provider responds."""
        return Booking.parse(start_quoted(self._connection, "/v1/bookings", _new_booking(name, offer), confirm))

    def estimate_booking(self, name: str, offer: BookingOffer) -> Estimate:
        """Returns what `book` would cost, and whether the project's limits allow it."""
        return estimate(self._connection, "bookings", _new_booking(name, offer))

    def bookings(self) -> Iterator[Booking]:
        """Yields the bookings that you may view."""
        yield from map(Booking.parse, self._items("/v1/bookings"))

    def extend_booking(self, name: str, end: datetime, *, price_hour_micro_max: int | None = None) -> Booking:
        """Keeps the servers until `end`. By default, the added time may cost no more per hour than the booking."""
        body = _given(until=_time(end), price_hour_micro_max=price_hour_micro_max)
        return Booking.parse(self._connection.call("POST", f"/v1/bookings/{quote(name, safe='')}/extend", json=body))

    def cancel_booking(self, name: str) -> Booking:
        """Ends a booking now and stops its runs. Only the time so far is charged."""
        return Booking.parse(self._connection.call("POST", f"/v1/bookings/{quote(name, safe='')}/cancel"))

    def dependants(self, kind: str, name: str) -> Iterator[Json]:
        """Yields what depends on a volume, dataset, secret or other object, each with the `effect` of its removal."""
        return self._items("/v1/dependants", kind=kind, name=name)

    def alerts(self) -> Iterator[Json]:
        """Yields the open alerts about the project's objects, newest first."""
        return self._items("/v1/project-alerts", state="open")

    def _path(self, task: Task | str) -> str:
        return task_path(self._connection, task)

    def _items(self, path: str, **params: str) -> Iterator[Json]:
        token = None
        while True:
            page = self._connection.call("GET", path, params=_given(page_token=token, **params))
            yield from page["items"]
            if not (token := page.get("next_page_token")):
                return

    def warnings(self, task: Task | str) -> list[str]:
        """Returns what needs attention: a full store, a stall, an unsaved checkpoint, and what ended runs reported."""
        task = self.get(task)
        found = (
            [f"{task.reason} {task.reason.next_step}"]
            if task.reason and task.reason.code in ("disk_full", "stalled")
            else []
        )
        # The caller may lack the permission.
        with suppress(ApiError):
            found += [f"run {report.run}: {text}" for report in self.reports(task) for text in report.warnings]
        with suppress(ApiError):
            found += filter(None, [self._connection.call("GET", self._path(task) + "/checkpoints").get("warning")])
        return found

    def _report(self, task: Task, reported: set[str]) -> set[str]:
        """Logs the warnings that are new. Returns all that have been logged."""
        try:
            new = [text for text in self.warnings(task) if text not in reported]
        except CausewayError:
            return reported
        _warn(task, new)
        return reported.union(new)

    def _report_once(self, task: Task) -> None:
        """Logs the warnings of an ended task that this client has not logged yet."""
        self._reported[task.id] = self._report(task, self._reported.get(task.id, set()))

    def _last_lines(self, task: Task) -> str:
        """Empty if the log is gone or out of reach, which must not hide the failure."""
        if task.state == "failed" and task.raw.get("runs"):
            with suppress(CausewayError):
                # A progress bar can be one line of gigabytes.
                end = ""
                for text in _decoded(self.log_entries(task, tail=FAILURE_LINES)):
                    end = (end + text)[-FAILURE_CHARS_MAX:]
                return end
        return ""

    def _last_lines_of_build(self, task: Task, build: str | None) -> str:
        """A task that has failed with its environment's build has no log of its own."""
        if build and task.reason and task.reason.code == "dependency_failed":
            with suppress(CausewayError):
                return self._last_lines(self.get(build))
        return ""

    def _get_by(self, task: Task | str, deadline: float) -> Task:
        """Like `get`, and waits for a node that has responded before."""
        outage = Outage()
        while True:
            try:
                return self.get(task)
            except CausewayError as error:
                if not self._connection.has_responded:
                    raise
                time.sleep(max(0, min(outage.pause(error), deadline - time.monotonic())))
                if time.monotonic() >= deadline:
                    raise WaitTimeout(f"the task's state is unknown: {error}") from error

    def _stored_outputs(self, task: Task | str) -> list[Artifact]:
        """Like `artifacts`, without having the node hash large folders."""
        path = self._path(task) + "/artifacts"
        page = self._connection.call_when_ready("GET", path, params={"wait": True}, headers=_STORED_NAMES)
        return [Artifact.parse(item) for item in page["items"]]

    def _chunk_list(self, artifact: Artifact) -> bytes:
        """The digest of a large folder need not be a SHA-256, so its chunks are verified."""
        if artifact.unpack_into is None or artifact.size_bytes < CHUNKED_BYTES_MIN:
            return b""
        with self._connection.open("GET", f"/v1/artifacts/{artifact.digest}/chunks") as response:
            return response.read()

    def _save(self, artifacts: list[Artifact], root: Path, task: Task | None, are_outputs: bool = False) -> list[Path]:
        """With `task`, keeps what changed in `root` after its submission."""
        written: list[Path] = []
        try:
            root.mkdir(parents=True, exist_ok=True)
            merge = Merge.prepare(self._connection, task, root, self._submitted.get(task.id)) if task else None
            names = Names(root)
            for artifact in artifacts:
                chunk_list = self._chunk_list(artifact)
                written += save(artifact, self._connection.download(artifact.digest), root, names, merge, chunk_list)
            names.report()
            if merge and are_outputs:
                merge.record_checkpoint(written)
        except OSError as error:
            raise CausewayError(f"cannot save an output: {error}") from error

        self._report_received([artifact.digest for artifact in artifacts])
        return written

    def _report_received(self, digests: list[str]) -> None:
        """Lets the node start the expiry of saved results. If that fails, it only keeps them longer."""
        for start in range(0, len(digests), _DIGESTS_MAX):
            batch = {"digests": digests[start : start + _DIGESTS_MAX]}
            with suppress(CausewayError):
                self._connection.call("POST", "/v1/artifacts:received", json=batch)

    @contextmanager
    def _prepared(
        self, document: Document, follow_links: bool, fresh: bool | None, plan: Plan | None
    ) -> Iterator[tuple[Json, Inputs]]:
        """The node parses the document, so that the SDK accepts exactly the forms that the CLI does."""
        text, base = _source(document)
        parsed = self._connection.call("POST", "/v1/tasks:validate", json={"text": text})
        if not parsed.get("document"):
            error = parsed["errors"][0]
            place = "" if isinstance(document, Mapping) else f"{document}: line {error.get('line')}: "
            message = error["message"].removeprefix(f"line {error.get('line')}: ")
            raise ApiError(422, {"code": "invalid", "reason": "invalid_task", "detail": place + message})
        with Inputs(self._connection, base, follow_links) as inputs:
            index = plan._file_index if plan else ""
            yield inputs.resolve(parsed["document"], index, fresh, self._skips_job_files), inputs


def _new_booking(name: str, offer: BookingOffer) -> Json:
    body: Json = {key: offer.raw[key] for key in ("region", "pool", "class", "servers", "currency")}
    body |= {"name": name, "price_hour_micro_max": offer.price_hour_micro}
    body["duration_s"] = round((offer.end - offer.start).total_seconds())
    if offer.start > datetime.now(UTC):
        body["from"] = offer.raw["from"]
    return body


def _source(document: Document) -> tuple[str, Path]:
    """A document's text, and the folder to which its paths are relative."""
    if isinstance(document, Mapping):
        return json.dumps(dict(document), default=os.fspath, ensure_ascii=False), Path()
    return _read(Path(document)), Path(document).parent


def _exact_path(task: Task | str) -> str:
    """For calls that stop or delete. A service's address would select any one of its replicas."""
    return "/v1/tasks/" + quote(address_text(task), safe="")


def _given(**fields: object) -> Json:
    return {name: value for name, value in fields.items() if value is not None}


def _time(time: datetime) -> str:
    """A time without a zone is local."""
    return time.astimezone(UTC).isoformat()


def _selector(checkpoint: Checkpoint | int | str | None) -> str | None:
    if isinstance(checkpoint, Checkpoint):
        return checkpoint.digest
    return None if checkpoint is None else str(checkpoint)


def _warn(task: Task, warnings: list[str]) -> None:
    for text in warnings:
        # Quoted, because it may hold file names and text from another region.
        logging.getLogger("causeway").warning("task %s: %r", task.id, text)


def _read(path: Path) -> str:
    try:
        with path.open("rb") as file:
            content = file.read(DOCUMENT_BYTES_MAX + 1)
    except OSError as error:
        raise CausewayError(f"cannot read the task document: {error}") from error
    if len(content) > DOCUMENT_BYTES_MAX:
        raise CausewayError(f"{path} is larger than {DOCUMENT_BYTES_MAX} bytes")
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    for encoding in ["utf-16"] if is_utf16 else ["utf-8-sig", "gb18030"]:
        try:
            return content.decode(encoding)
        except UnicodeDecodeError:
            continue
    raise CausewayError(f"{path} is not UTF-8, UTF-16 or GB18030 text")


def _decoded(entries: Iterator[LogEntry]) -> Iterator[str]:
    decoders = {stream: codecs.getincrementaldecoder("utf-8")("replace") for stream in ("stdout", "stderr")}
    for entry in entries:
        yield decoders[entry.stream].decode(entry.data)
