"""The SDK's exceptions."""

from .models import Json, Task

LINE_CHARS_MAX = 500


class CausewayError(Exception):
    """The base of all errors of this package, and the error for unusable settings and files."""


class Unreachable(CausewayError):
    """The node could not be reached, or the connection broke."""


class ApiError(CausewayError):
    """The node refused a request."""

    def __init__(self, status: int, problem: Json) -> None:
        self.status = status
        self.problem = problem
        self.code: str = problem.get("code", "")
        self.reason: str | None = problem.get("reason")
        lines: list[str] = [problem.get("detail", f"HTTP status {status}")]
        fields = [f"{error['field']}: {error['message']}" for error in problem.get("field_errors", [])]
        lines += [line for line in [*fields, problem.get("hint", "")] if line not in lines[0]]
        super().__init__("\n".join(lines))

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (self.status, self.problem), self.__dict__


class TaskFailed(CausewayError):
    """A task failed or was cancelled. `log` has the last lines that it wrote."""

    def __init__(self, task: Task, log: str = "") -> None:
        self.task = task
        self.log = log
        # Of a progress bar, only the last state is shown. Control characters must not reach a terminal.
        lines = [line.rstrip("\r").rpartition("\r")[2][:LINE_CHARS_MAX] for line in log.split("\n") if line.strip()]
        shown = "".join("\n  | " + "".join(filter(str.isprintable, line.expandtabs())) for line in lines)
        super().__init__(f"task {task.id} ended as {task.state}: {task.reason}{shown}")

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (self.task, self.log), self.__dict__


class QuoteDeclined(CausewayError):
    """A call's `confirm` declined its quote. Nothing was started."""


class ServiceFailed(CausewayError):
    """A service's version was given up or replaced, or the service is being taken down."""


class MachineFailed(CausewayError):
    """A change of a machine failed, or the machine is lost or was deleted."""


class WaitTimeout(CausewayError, TimeoutError):
    """A task did not end in time. It continues."""
