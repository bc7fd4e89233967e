"""Submit tasks to a Causeway node, follow them and fetch their outputs."""

from .client import Client, Document
from .errors import ApiError, CausewayError, TaskFailed, Unreachable, WaitTimeout
from .models import (
    Artifact,
    Checkpoint,
    Dataset,
    LogEntry,
    Offer,
    Plan,
    Purchase,
    Reason,
    Refusal,
    RunReport,
    Task,
    Usage,
    UsagePoint,
    Volume,
)

__all__ = [
    "ApiError",
    "Artifact",
    "CausewayError",
    "Checkpoint",
    "Client",
    "Dataset",
    "Document",
    "LogEntry",
    "Offer",
    "Plan",
    "Purchase",
    "Reason",
    "Refusal",
    "RunReport",
    "Task",
    "TaskFailed",
    "Unreachable",
    "Usage",
    "UsagePoint",
    "Volume",
    "WaitTimeout",
]
