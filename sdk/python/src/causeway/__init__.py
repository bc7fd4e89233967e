"""Submit tasks to a Causeway node, follow them and fetch their outputs."""

from ._chips import Chip
from ._extension import Extension
from ._machines import Machine
from ._places import Policy, Restrictions
from ._spending import Approval, CopyQuote, Cost, Estimate, Quote
from ._streams import Forward
from ._table import Spending, TaskRow
from .client import Client, Document
from .errors import ApiError, CausewayError, MachineFailed, ServiceFailed, TaskFailed, Unreachable, WaitTimeout
from .models import (
    Artifact,
    Booking,
    BookingOffer,
    Checkpoint,
    Dataset,
    KilledProcesses,
    LeftFile,
    LogEntry,
    Offer,
    Plan,
    Purchase,
    Reason,
    Refusal,
    Replica,
    RunReport,
    Service,
    ServiceKey,
    ServiceUsage,
    Task,
    Usage,
    UsagePoint,
    Volume,
    Workspace,
)

__all__ = [
    "ApiError",
    "Approval",
    "Artifact",
    "Booking",
    "BookingOffer",
    "CausewayError",
    "Checkpoint",
    "Chip",
    "Client",
    "CopyQuote",
    "Cost",
    "Dataset",
    "Document",
    "Estimate",
    "Extension",
    "Forward",
    "KilledProcesses",
    "LeftFile",
    "LogEntry",
    "Machine",
    "MachineFailed",
    "Offer",
    "Plan",
    "Policy",
    "Purchase",
    "Quote",
    "Reason",
    "Refusal",
    "Replica",
    "Restrictions",
    "RunReport",
    "Service",
    "ServiceFailed",
    "ServiceKey",
    "ServiceUsage",
    "Spending",
    "Task",
    "TaskFailed",
    "TaskRow",
    "Unreachable",
    "Usage",
    "UsagePoint",
    "Volume",
    "WaitTimeout",
    "Workspace",
]
