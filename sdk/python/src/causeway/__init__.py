"""Submit tasks to a Causeway node, follow them and fetch their outputs."""

from .client import Client, Document
from .errors import ApiError, CausewayError, TaskFailed, Unreachable, WaitTimeout
from .models import Artifact, LogEntry, Offer, Plan, Reason, Refusal, Task

__all__ = [
    "ApiError",
    "Artifact",
    "CausewayError",
    "Client",
    "Document",
    "LogEntry",
    "Offer",
    "Plan",
    "Reason",
    "Refusal",
    "Task",
    "TaskFailed",
    "Unreachable",
    "WaitTimeout",
]
