"""Checks that the workspace in the current folder keeps the public Rust items of its releases, and lists new ones.

Each thing that a program can rely on becomes one line, and every released line must still exist. Unlike
cargo-semver-checks, this follows re-exports between crates and compares the types of fields and signatures.
The variable CARGO names the program that builds the libraries.
"""

import argparse
import gc
import sys
from pathlib import Path

import additions
from items import Api
from listing import Listing, record
from promises import declared_promises
from rustdoc import document_all
from send_probe import send_promises
from workspace import build


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("listings", type=Path, nargs="+", help="the api.txt.xz of each release")
    parser.add_argument("--additions", type=Path, help="the list of public items that are not released yet")
    parser.add_argument("--record", action="store_true", help="write the listing; run this in the release's source")

    arguments = parser.parse_args()
    if arguments.record and (len(arguments.listings) > 1 or arguments.listings[0].exists()):
        parser.error("--record takes one file that does not exist yet")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    entries = additions.read_entries(arguments.additions) if arguments.additions else []

    gc.disable()  # the collector would scan millions of live JSON objects repeatedly
    workspace = build()
    api = Api(workspace, document_all(workspace))
    current = declared_promises(api) | send_promises(workspace, api)
    if arguments.record:
        record(arguments.listings[0], current)

    broken_count = 0
    released: set[str] = set()
    for file in arguments.listings:
        listing = Listing(file)
        released.update(listing.promises)

        broken = listing.broken(api, current)
        broken_count += len(broken)
        for line in broken:
            print(f"no longer true: {line}")
        print(f"api-check: {len(broken)} of {len(listing.promises)} promises in {file} are broken")

    if problems := additions.problems(api, current, released, entries):
        print(*problems, sep="\n")
        print(
            "api-check: make new items private, move them into a `#[doc(hidden)] pub mod internal`, "
            f"or update {arguments.additions or 'the list given with --additions'}"
        )
    return 1 if broken_count or problems else 0


if __name__ == "__main__":
    sys.exit(main())
