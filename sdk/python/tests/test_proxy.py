"""The choice of a proxy, which is the CLI's."""

import httpx
import pytest

from causeway._proxy import proxy_for

COMMON = {"HTTPS_PROXY": "common:3128"}


@pytest.mark.parametrize(
    ("url", "variables", "expected"),
    [
        ("https://node", COMMON, "http://common:3128"),
        ("https://node", {**COMMON, "CAUSEWAY_PROXY": "u:p@own"}, "http://u:p@own:1080"),
        ("https://node", {"ALL_PROXY": "socks5://other:1"}, None),
        ("http://node", COMMON, None),
        ("https://127.0.0.2", COMMON, None),
        ("https://192.0.2.7", {**COMMON, "NO_PROXY": "a, 192.0.2.0/24"}, None),
        ("https://[2001:db8::1]", {**COMMON, "no_proxy": "*"}, None),
        ("https://node.inside", {**COMMON, "NO_PROXY": ".inside"}, None),
        ("https://not-inside", {**COMMON, "NO_PROXY": "inside"}, "http://common:3128"),
    ],
)
def test_a_request_goes_where_that_of_the_cli_would(url: str, variables: dict[str, str], expected: str | None) -> None:
    assert proxy_for(httpx.URL(url), variables) == expected
