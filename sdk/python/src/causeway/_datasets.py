"""The client's calls for datasets."""

import json
import os
import time
import warnings
from collections.abc import Sequence
from itertools import chain
from pathlib import Path, PurePosixPath
from urllib.parse import quote

from ._checkout import remove_leftovers
from ._http import Connection
from ._inputs import Inputs
from ._outputs import save
from ._portable import Names
from ._spending import CopyQuote, Estimate
from .errors import CausewayError
from .models import Artifact, Dataset, Json

POLL_SECONDS = 0.3


def warn_of_unpurged(purge: Json) -> None:
    """Warns of the regions that a purge has not reached."""
    for region in purge.get("unreachable", []):
        warnings.warn(f"{region} does not respond; it purges its copy when it is back", stacklevel=3)


class DatasetCalls:
    """A dataset is given as a `Dataset`, as `NAME@VERSION`, or as `NAME` for the latest version.

    `data:` may precede the name.
    """

    _connection: Connection

    def put_dataset(
        self,
        name: str,
        source: str | os.PathLike[str],
        *,
        residency: str | Sequence[str] | None = None,
        classification: str | Sequence[str] | None = None,
        follow_links: bool = False,
        copies: int | None = None,
        up_to: CopyQuote | None = None,
        partial: bool = False,
    ) -> Dataset:
        """Uploads a folder or a file as the next version. If nothing has changed, returns the latest version.

        With `task:TASK/OUTPUT` as the source, nothing is transferred. That task must have succeeded, unless `partial`.
        With `NAME/PATH` as the name, the source is added there or replaces that, and the other files stay.

        `copies` is the number of regions that store it,
        by default two. Another region may charge for its copy: see `quote_dataset`, and pass that quote as `up_to`.
        The restrictions default to those of the latest version. An empty list drops one, which needs the right to
        declassify if the files are already stored under it.
        """
        new = _new_version(residency, classification, copies)
        if up_to is not None and up_to.priced:
            new["up_to"] = up_to.raw["costs"]
        if partial:
            new["partial"] = True

        name, _, path = name.partition("/")
        if path:
            is_file = Path(source).expanduser().is_file()
            new["path"] = path + Path(source).name if is_file and path.endswith("/") else path.rstrip("/")
            new["as_file"] = is_file

        if isinstance(source, str) and source.startswith("task:") and not Path(source).exists():
            return Dataset.parse(self._connection.call("PUT", _path(name), json=new | {"from": source}))

        self._connection.call("PUT", _path(name), params={"dry_run": True}, json=new)
        with Inputs(self._connection, Path(), follow_links) as inputs:
            content = inputs.dataset(Path(source))
            inputs.upload()
        return Dataset.parse(self._connection.call("PUT", _path(name), json=new | content))

    def quote_dataset(
        self,
        dataset: Dataset | str,
        size_bytes: int | None = None,
        *,
        residency: str | Sequence[str] | None = None,
        classification: str | Sequence[str] | None = None,
        copies: int | None = None,
    ) -> CopyQuote:
        """Returns what the automatic copies of a version cost or, with `size_bytes`, those of the next upload."""
        if size_bytes is None:
            return CopyQuote.parse(self._connection.call("GET", _path(dataset) + "/copies"))
        new = _new_version(residency, classification, copies) | {"size_bytes": size_bytes}
        return CopyQuote.parse(self._connection.call("POST", _path(dataset) + "/versions:estimate", json=new))

    def protect_dataset(self, dataset: Dataset | str, up_to: CopyQuote) -> Dataset:
        """Confirms the quote for a version that has one copy. The second is made in the background."""
        body = {"up_to": up_to.raw["costs"]}
        return Dataset.parse(self._connection.call("PUT", _path(dataset) + "/copies", json=body))

    def datasets(self, name: str | None = None) -> list[Dataset]:
        """Lists the latest version of each of the project's datasets, or all versions of `name`."""
        found: list[Dataset] = []
        params = {"name": name} if name else {}
        while True:
            page = self._connection.call("GET", "/v1/datasets", params=params)
            found += map(Dataset.parse, page["items"])
            if not page.get("next_page_token"):
                return found
            params["page_token"] = page["next_page_token"]

    def dataset(self, dataset: Dataset | str) -> Dataset:
        """Returns a version, with the regions that store or cache it."""
        return Dataset.parse(self._connection.call("GET", _path(dataset)))

    def download_dataset(
        self, dataset: Dataset | str, folder: str | os.PathLike[str], *, delete: bool = False
    ) -> list[Path]:
        """Verifies and writes a dataset's files into `folder`, over those of the same names. Returns their places.

        Unchanged files that an earlier call left of another version are removed. `delete` removes all other files too.
        `data:NAME@VERSION/PATH` writes only that file or folder, as `folder/PATH`, and removes nothing.
        """
        only = "."
        if isinstance(dataset, str):
            dataset, _, path = dataset.partition("/")
            only = str(PurePosixPath(path))
        if delete and only != ".":
            raise ValueError("delete needs a whole dataset, not a path in one")

        found = Dataset.parse(self._connection.call("POST", _path(dataset) + "/fetch"))
        if found.raw["copying"]:
            self._await_copy(found, found.raw["copying"][0]["region"])

        archives = None
        if only != ".":
            listed = self._connection.call("POST", _path(found) + "/fetch", params={"path": only})
            archives = listed["archives_of_path"]

        root, written = Path(folder), []
        try:
            root.mkdir(parents=True, exist_ok=True)
            names = Names(root)

            # Under a list name, the node need not hash a part before it sends it.
            parts = self._parts(found, found.raw["digest"])
            sources = self._parts(found, found.raw["listed_digest"]) if "listed_digest" in found.raw else parts
            first_archive = sum(part.unpack_into is None for part in parts)
            for position, (part, source) in enumerate(zip(parts, sources, strict=True), -first_archive):
                is_own_file = position < 0 and PurePosixPath(part.path).is_relative_to(only)
                if archives is None or position in archives or is_own_file:
                    written += save(part, self._connection.download(source.digest), root, names, only=only)
            names.report()
            if only == ".":
                remove_leftovers(root, f"{found.raw['project']}/{found.name}", written, delete)
        except OSError as error:
            raise CausewayError(f"cannot save the dataset: {error}") from error

        if only != "." and not written:
            raise CausewayError(f"{found.reference} has no file in {only!r}")
        return written

    def estimate_dataset(self, dataset: Dataset | str, region: str | None = None) -> Estimate:
        """Returns what a copy to `region` would cost, or without one, a download."""
        params = {"region": region} if region else {}
        return Estimate.parse(self._connection.call("GET", _path(dataset) + "/estimate", params=params))

    def copy_dataset(self, dataset: Dataset | str, region: str, *, wait: bool = True) -> Dataset:
        """Stores a copy in another region, where it stays until it is deleted."""
        found = Dataset.parse(self._connection.call("PUT", f"{_path(dataset)}/copies/{quote(region, safe='')}"))
        return self._await_copy(found, region) if wait else found

    def share_dataset(self, dataset: Dataset | str, reader: str, *, days: float | None = None) -> Dataset:
        """Lets `reader`, as `REGION/PROJECT`, read a version, by default for 90 days. See `raw["shares"]`."""
        terms = {} if days is None else {"duration_s": round(days * 86_400)}
        return Dataset.parse(self._connection.call("PUT", _share_path(dataset, reader), json=terms))

    def revoke_dataset(self, dataset: Dataset | str, reader: str) -> None:
        """Ends the share of a version with `reader`, or those of all versions of a plain name."""
        self._connection.remove(_share_path(dataset, reader))

    def dataset_offers(self) -> list[str]:
        """Lists what projects of other regions share with this one, each as `REGION/PROJECT/NAME@VERSION`."""
        return [offer["source"] for offer in self._connection.call("GET", "/v1/dataset-offers")["items"]]

    def accept_dataset(self, source: str, *, name: str | None = None) -> Dataset:
        """Adds an offered version to this project, which pays for its transfers."""
        request = {"source": source, "name": name}
        return Dataset.parse(self._connection.call("POST", "/v1/dataset-offers:accept", json=request))

    def delete_dataset(
        self,
        dataset: Dataset | str,
        *,
        region: str | None = None,
        force: bool = False,
        cascade: bool = False,
        purge: bool = False,
    ) -> None:
        """Deletes a version, all versions of a plain name, or only the copy in `region`.

        `force` deletes it even if an open task or a service reads it; `cascade` ends those first.
        A storage engine keeps the chunks for some days, for backups. `purge` removes them at once, in all regions.
        """
        if region:
            response = self._connection.remove(f"{_path(dataset)}/copies/{quote(region, safe='')}", purge=purge)
        else:
            response = self._connection.remove(_path(dataset), force=force, cascade=cascade, purge=purge)
        warn_of_unpurged(response)

    def _await_copy(self, dataset: Dataset, region: str) -> Dataset:
        while found := self.datasets(dataset.reference):
            copy: Json = next((one for one in found[0].raw["copying"] if one["region"] == region), {})
            if not copy and region in found[0].stored_in:
                return found[0]
            if not copy or copy["failed"]:
                why = copy.get("detail", "the copy was withdrawn")
                raise CausewayError(f"failed to copy {dataset.reference} to {region}: {why}")
            time.sleep(POLL_SECONDS)
        raise CausewayError(f"{dataset.reference} was deleted")

    def _parts(self, dataset: Dataset, digest: str) -> list[Artifact]:
        """The files come first, because the archives carry their modes."""
        whole = Artifact(dataset.reference, digest, dataset.raw["size_bytes"], False, ".")
        chunks, head = self._connection.download(whole.digest), b""
        while len(head) < 512 and (chunk := next(chunks, None)) is not None:
            head += chunk
        # A task's output is one archive, and a tar header contains NUL.
        if b"\0" in head[:512]:
            return [whole]
        manifest = json.loads(b"".join(chain([head], chunks)))
        archives = ({"path": dataset.reference, "unpack_into": ".", **part} for part in manifest.get("archives", []))
        return [Artifact.parse(part) for part in chain(manifest.get("files", []), archives)]


def _new_version(
    residency: str | Sequence[str] | None, classification: str | Sequence[str] | None, copies: int | None
) -> Json:
    given = {"residency": residency, "classifications": classification}
    new: Json = {key: [one] if isinstance(one, str) else list(one) for key, one in given.items() if one is not None}
    if copies is not None:
        new["copies"] = copies
    return new


def _path(dataset: Dataset | str) -> str:
    return "/v1/datasets/" + quote(dataset.reference if isinstance(dataset, Dataset) else dataset, safe="")


def _share_path(dataset: Dataset | str, reader: str) -> str:
    region, _, project = reader.partition("/")
    if not region or not project:
        raise ValueError(f"expected REGION/PROJECT, not {reader!r}")
    return f"{_path(dataset)}/shares/{quote(region, safe='')}/{quote(project, safe='')}"
