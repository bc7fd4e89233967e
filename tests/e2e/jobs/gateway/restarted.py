"""After `models.py` and a crash of the origin: keys and usage are kept. Taking the service down revokes its keys."""

from pathlib import Path

from common import causeway, chat, result, shown

key = Path("../key").read_text()
result(chat(key))
causeway("service", "down", "m", "--yes", "--wait")
result(chat(key), 401)
assert "leaver" in [row["caller"] for row in shown("service", "usage", "m")["items"]]
