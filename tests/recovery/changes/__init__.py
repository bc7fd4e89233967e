"""Importing this package registers all changes."""

from . import access, billing, data, federation, machines, orders, partners, plugins, pools, services, tasks, workers

__all__ = [
    "access",
    "billing",
    "data",
    "federation",
    "machines",
    "orders",
    "partners",
    "plugins",
    "pools",
    "services",
    "tasks",
    "workers",
]
