"""Chooses the proxy for each request as the CLI does; see `node/interfaces/commands/src/https_proxy.rs`."""

import ipaddress
import os
import ssl
from collections.abc import Mapping

import httpx

from .errors import CausewayError

PROXY_VARIABLES = ("CAUSEWAY_PROXY", "https_proxy", "HTTPS_PROXY")
EXCEPTION_VARIABLES = ("NO_PROXY", "no_proxy")
# The port of a `CAUSEWAY_PROXY` that names none.
PORT_DEFAULT = 1080
# Each forwarded connection holds one.
LIMITS = httpx.Limits(max_connections=None, max_keepalive_connections=20)


def proxy_for(url: httpx.URL, variables: Mapping[str, str]) -> str | None:
    """The URL of the proxy through which `url` is reached, if any."""
    values = {name: variables.get(name, "").strip() for name in PROXY_VARIABLES + EXCEPTION_VARIABLES}
    variable = next(filter(values.get, PROXY_VARIABLES), None)
    exceptions = next(filter(None, map(values.get, EXCEPTION_VARIABLES)), "")

    entries = ["127.0.0.0/8", "::1", *exceptions.split(",")]
    is_direct = url.host == "localhost" or any(_matches(url.host, entry.strip().lower()) for entry in entries)
    if variable is None or url.scheme != "https" or is_direct:
        return None

    proxy = values[variable] if "://" in values[variable] else f"http://{values[variable]}"
    if not proxy.startswith(("http://", "https://")):
        raise CausewayError(f"{variable}: expected http://[USER:PASSWORD@]HOST:PORT")

    proxy = proxy.rstrip("/")
    has_port = proxy.rpartition(":")[2].isdigit()
    is_own = variable == PROXY_VARIABLES[0] and proxy.startswith("http://")
    return f"{proxy}:{PORT_DEFAULT}" if is_own and not has_port else proxy


def _matches(host: str, entry: str) -> bool:
    """By the rules of curl: `*`, an address, a network, or a domain with the names below it."""
    if entry == "*":
        return True

    try:
        return ipaddress.ip_address(host) in ipaddress.ip_network(entry, strict=False)
    except ValueError:
        domain = entry.removeprefix(".")
        return bool(domain) and (host == domain or host.endswith(f".{domain}"))


class Transport(httpx.BaseTransport):
    """Decides for each request, because a standby has another host."""

    def __init__(self, verify: ssl.SSLContext) -> None:
        self._verify = verify
        self._variables = {name: os.environ.get(name, "") for name in PROXY_VARIABLES + EXCEPTION_VARIABLES}
        self._by_proxy: dict[str | None, httpx.HTTPTransport] = {}

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        proxy = proxy_for(request.url, self._variables)
        if proxy not in self._by_proxy:
            self._by_proxy.setdefault(proxy, self._connect(proxy))
        return self._by_proxy[proxy].handle_request(request)

    def _connect(self, proxy: str | None) -> httpx.HTTPTransport:
        try:
            return httpx.HTTPTransport(verify=self._verify, limits=LIMITS, proxy=proxy)
        except httpx.InvalidURL:
            # The cause may quote a password.
            raise CausewayError("the proxy's variable is not like http://[USER:PASSWORD@]HOST:PORT") from None

    def close(self) -> None:
        for transport in list(self._by_proxy.values()):
            transport.close()
