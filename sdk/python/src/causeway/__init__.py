"""Submit tasks to a Causeway node, follow them and fetch their outputs."""

from ._streams import Forward
from .client import Client, Document
from .errors import ApiError, CausewayError, TaskFailed, Unreachable, WaitTimeout
from .models import (
    Artifact,
    Booking,
    BookingOffer,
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
    "Booking",
    "BookingOffer",
    "CausewayError",
    "Checkpoint",
    "Client",
    "Dataset",
    "Document",
    "Forward",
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
