# SPDX-License-Identifier: MIT
# What rules and logins cost under load: a node with `access` and requests with a login are compared to a node without,
# in turn. The strict limit is for one loop on a quiet machine and applies with --long. To see the figures:
#     .venv/bin/python -m pytest --long Integration/access/test_access_cost.py

import statistics

import pytest
from harness.cost import microseconds
from harness.tokens import ec_key, key_set
from peer.provider import CLIENT, SECRET, Browser, Provider

pytestmark = [
    pytest.mark.alone,
    pytest.mark.plain("the figure is that of logins, not of TLS"),
    pytest.mark.tokenless("a login takes their place"),
]
BOUND, BUSY_BOUND = 1.05, 1.3
ROUNDS, LONG_ROUNDS = 9, 31


@pytest.mark.insecure
@pytest.mark.timeout(200)
def test_a_request_with_a_login_costs_next_to_nothing_more(piko, files, capsys, pytestconfig, tmp_path):
    key = ec_key()
    provider = Provider(key, key_set(one=key))
    rules = tmp_path / "server.yaml"
    rules.write_text("access: [{endpoints: [web], allow: ['*@example.com']}]")
    login = ["--config.path", rules, "--proxy.public-url", "https://*.example.com", "--login.issuer", provider.url,
             "--login.client-id", CLIENT, "--login.client-secret", SECRET]
    chains = []
    for flags in ([], login):
        node = piko.server("--proxy.access-log.disable", *flags)
        chains.append((node, piko.agent("http", node, "web", files.addr, "--access-log.disable")))
    plain, guarded = chains
    browser = Browser("example.com", lambda: guarded[0].proxy)
    assert browser.open("https://web.example.com/hello").body == b"Hello World!"
    provider.close()
    (_, cookie), = browser.line("web.example.com")

    def round():
        with_login = microseconds(guarded, guarded[0].proxy, "-H", f"Cookie: {cookie}")
        return microseconds(plain, plain[0].proxy), with_login

    round()  # warm up
    pairs = [round() for _ in range(LONG_ROUNDS if pytestconfig.getoption("long") else ROUNDS)]
    ratio = statistics.median(with_ / without for without, with_ in pairs)
    with capsys.disabled():
        shown = ", ".join(f"{one:.1f} {two:.1f}" for one, two in pairs)
        print(f"\nwithout, with a login (us a request): {shown}; median ratio {ratio:.3f}")
    assert ratio <= (BOUND if pytestconfig.getoption("long") else BUSY_BOUND), pairs
