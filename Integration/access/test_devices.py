# SPDX-License-Identifier: MIT
# Devices that exchange the key of a disk image for a token of their own: a first start, lost answers and power, disks
# that cannot be written, clocks that are not set, renewal, and keys that somebody else uses.
# Parameters name imported fixtures.
# ruff: noqa: F811

import hashlib
import json
import pathlib
import shutil
import signal
import subprocess
import time

import jwt
import pytest
from harness.tokens import SECRET, bearer, token
from harness.usage import dialled, eventually
from peer.agent import FakeAgent
from peer.client import fetch
from peer.service import Service, reply
from peer.websocket import Refused
from support.devices import ask, key  # noqa: F401
from support.revoke import GUARDS, agents, audit, connected, operator, revoke

pytestmark = [pytest.mark.usefixtures("own_tokens"), pytest.mark.tokenless("the tests make their own tokens")]

MONTH = 30 * 86400
NAME = "device-abcdefghij"
CLOCK = pathlib.Path(__file__).parents[1] / "harness" / "unset_clock.c"


@pytest.fixture
def node(piko, tmp_path):
    piko.tokens = None
    return piko.server(*GUARDS, "--state-dir", tmp_path / "state")


def claims(text):
    return jwt.decode(text, SECRET, ["HS256"])


def own_file(file):
    """The file beside `connect.token_file` that belongs to the device."""
    return file.with_name(f"{file.name}.device")


def held(file):
    """The device's own token, once it has one."""
    text = own_file(file).read_text().split() if own_file(file).is_file() else []
    return text[0] if text and "." in text[0] else None


def start(piko, node, service, file, *flags, **options):
    return piko.agent("http", node, "device-*", service.addr, "--connect.token-file", file, *flags, wait=False, **options)


def test_a_device_gets_a_name_and_a_token_of_its_own_and_keeps_both(piko, node, key, service, tmp_path):
    file = tmp_path / "token"
    file.write_text(key)
    agent = start(piko, node, service, file)
    own = eventually(lambda: held(file))
    assert file.read_text() == key, "the key belongs to the operator, and to the next device"
    name = claims(own)["sub"]
    assert name.startswith("device-") and len(name) == len("device-") + 10
    assert claims(own)["exp"] - time.time() > 360 * 86400
    eventually(lambda: connected(node, name))
    assert fetch(node.proxy, name).status == 200
    row = agents(node)[name]
    assert row["name"] == name and row["key"].startswith("token-")
    assert (audit(node, "device enrolled")["name"], audit(node, "device enrolled")["key"]) == (name, row["key"])
    files = sorted(path.name for path in tmp_path.iterdir() if "token" in path.name)
    assert files == ["token", "token.device", "token.device-copy"]

    agent.stop()
    start(piko, node, service, file)
    eventually(lambda: connected(node, name))
    assert len([line for line in node.lines() if line["msg"] == "device enrolled"]) == 1

    ended = revoke(piko, node, "--token-file", file)
    assert ended.out.startswith(f"{name} is revoked.") and f"It authenticated with {row['key']}." in ended.out
    eventually(lambda: not connected(node, name))
    assert ask(node, own)[0] == 401


def test_a_lost_answer_or_power_locks_nobody_out_and_a_replay_makes_no_second_device(node, key):
    status, first = ask(node, key)
    assert status == 200
    assert ask(node, key)[1]["name"] == first["name"]
    assert ask(node, key, "y" * 40)[1]["name"] != first["name"]
    for secret in ("short", "x" * 200):
        assert ask(node, key, secret)[0] == 400


def test_a_key_opens_nothing_and_a_device_cannot_take_the_name_of_another(node, key):
    assert claims(key)["piko"]["endpoints"] == [""], "Piko 0.9 takes an empty list for all endpoints"
    for secret in "ab":
        answer = ask(node, key, secret * 40)[1]
    own, name = answer["token"], answer["name"]
    other = ask(node, key, "a" * 40)[1]["name"]
    for held, endpoint in ((key, name), (key, "device-1"), (own, other), (own, "device-1"), (own, f"{other}-ssh")):
        with pytest.raises(Refused) as refused:
            FakeAgent(node.upstream, endpoint, reply(), headers=[bearer(held)])
        assert refused.value.message.status == 401
    for endpoint in (name, f"{name}-ssh"):
        FakeAgent(node.upstream, endpoint, reply(), headers=[bearer(own)]).close()
    assert ask(node, token({"piko": {"endpoints": ["web"]}}))[0] == 403


def online(node):
    """Waits for a device and returns its name."""
    return eventually(lambda: next((name for name in agents(node) if connected(node, name)), None))


def switch_off(agent, node, name):
    agent.stop()
    eventually(lambda: not connected(node, name))


def enrolled(node):
    return [line["name"] for line in node.lines() if line["msg"] == "device enrolled"]


def test_a_device_that_loses_power_between_two_steps_is_enrolled_once(piko, node, key, service, tmp_path):
    file = tmp_path / "token"
    file.write_text(key)
    node.signal(signal.SIGSTOP)
    agent = start(piko, node, service, file)
    eventually(own_file(file).exists)
    # The device has asked, but the power is lost before it gets the answer.
    eventually(lambda: dialled(node.upstream)[0])
    agent.checked = True
    agent.kill()
    node.signal(signal.SIGCONT)
    start(piko, node, service, file)
    name = claims(eventually(lambda: held(file)))["sub"]
    eventually(lambda: connected(node, name))
    assert set(enrolled(node)) == {name}


class Disk:
    """A folder with a device's token that can become read-only, also for root."""

    def __init__(self, path, token):
        self.file = path / "token"
        # The names of files that are not finished.
        self.blocks = [path / ".token.new", path / ".token.device.new"]
        path.mkdir()
        self.file.write_text(token)

    def lock(self):
        for block in self.blocks:
            block.mkdir()

    def unlock(self):
        for block in self.blocks:
            block.rmdir()


def test_a_device_that_can_keep_nothing_needs_a_secret_and_has_one_name_with_it(piko, node, key, service, tmp_path):
    """Hardware can be missing or equal, and others can know it."""
    disk = Disk(tmp_path / "disk", key)
    disk.lock()
    agent = start(piko, node, service, disk.file)
    line = agent.wait_line(lambda line: line["msg"] == "this device can keep nothing: others could take its name")
    assert line["hint"].startswith("set connect.device_id to 32 random characters")
    agent.wait_line(lambda line: "can keep nothing: set connect.device_id" in line.get("error", ""))
    agent.stop()
    assert enrolled(node) == []

    names = []
    for secret in (b"a", b"a", b"b"):
        agent = start(piko, node, service, disk.file, "--connect.device-id", hashlib.md5(secret).hexdigest())
        names.append(online(node))
        switch_off(agent, node, names[-1])
    assert names[0] == names[1] != names[2] and disk.file.read_text() == key

    # There is room again.
    agent = start(piko, node, service, disk.file)
    agent.wait_line(lambda line: line["msg"] == "no token for this device yet")
    disk.unlock()
    assert online(node) not in names and held(disk.file)


def test_a_device_that_an_earlier_version_named_after_its_hardware_keeps_this_name(node, key):
    hardware = "h" * 64

    def bare():
        return ask(node, key, hardware, machine=hardware)

    assert bare() == (403, {"error": "this device can keep nothing: set connect.device_id"})
    # It was here before the nodes were upgraded.
    former = ask(node, key, hardware)[1]
    with FakeAgent(node.upstream, former["name"], reply(), headers=[bearer(former["token"])]):
        eventually(lambda: connected(node, former["name"]))
        other = bare()[1]["name"]
        assert other != former["name"], "another machine with this hardware gets a name of its own"
    eventually(lambda: not connected(node, former["name"]))
    assert bare()[1]["name"] == former["name"]
    assert "connect.device_id" in audit(node, "others could take the name of this device")["hint"]
    # It has a secret from now on, and hardware alone no longer opens its name.
    assert [ask(node, key, "s" * 40, machine=hardware)[1]["name"] for _ in range(2)] == [former["name"]] * 2
    assert bare()[0] == 403


def test_a_device_whose_disk_became_read_only_is_not_locked_out_when_its_token_ends(piko, service, tmp_path):
    piko.tokens = None
    state = ["--state-dir", tmp_path / "state"]
    ended = {"iat": int(time.time()) - 12 * MONTH, "exp": int(time.time()) - 60}
    old, other = (
        token({"sub": name, "piko": {"endpoints": [name], "key": "token-abc"}, **ended})
        for name in (NAME, "device-another123")
    )
    disk = Disk(tmp_path / "disk", old)
    disk.lock()
    # For this node, the token has not ended yet.
    node = piko.server(*GUARDS, *state, "--upstream.auth.leeway", "1h")
    agent = start(piko, node, service, disk.file)
    eventually(lambda: connected(node, NAME))
    agent.stop()
    node.stop()

    node = piko.server(*GUARDS, *state)
    start(piko, node, service, disk.file)
    eventually(lambda: connected(node, NAME))
    assert disk.file.read_text() == old
    assert not [line for line in node.lines() if line["msg"] == "an old token of a device is in use"]
    assert ask(node, other) == (401, {"error": "expired token"}), "its device has not used it for a year"
    revoke(piko, node, NAME)
    assert ask(node, old)[0] == 401


def test_a_device_without_a_clock_connects(piko, key, service, tmp_path, authority):
    library = tmp_path / "clock.so"
    subprocess.run(["clang", "-shared", "-fPIC", "-O1", CLOCK, "-o", library, "-ldl"], check=True)
    piko.tokens = None
    secure = authority.identity().flags("upstream.tls")
    node = piko.server(*GUARDS, *secure, "--state-dir", tmp_path / "state")
    file = tmp_path / "token"
    file.write_text(key)
    trust = ["--connect.tls.root-cas", authority.roots]
    for _ in range(2):
        url = f"https://{node.upstream}"
        agent = start(piko, url, service, file, *trust, env={"LD_PRELOAD": str(library)})
        name = online(node)
        assert agent.lines()[0]["ts"].startswith("1970-01-01") and claims(held(file))["sub"] == name
        switch_off(agent, node, name)


def test_a_token_is_renewed_after_a_month(piko, node, service, tmp_path):
    old = token({"sub": "device-1", "iat": int(time.time()) - MONTH - 60, "exp": int(time.time()) + 60,
                 "piko": {"endpoints": ["device-1"], "key": "token-abc"}})
    file = tmp_path / "token"
    file.write_text(old)
    start(piko, node, service, file)
    new = claims(eventually(lambda: held(file) != old and held(file)))
    assert file.read_text() == old, "an earlier version has put the token in the key's place"
    assert new["sub"] == "device-1" and new["piko"]["key"] == "token-abc" and new["iat"] > time.time() - 60
    assert audit(node, "token renewed")["name"] == "device-1"


def test_a_token_that_an_operator_puts_there_is_not_overwritten(piko, node, service, tmp_path):
    old = {"sub": NAME, "iat": int(time.time()) - 2 * MONTH, "piko": {"endpoints": [NAME], "key": "token-abc"}}
    file = tmp_path / "token"
    file.write_text(token(old))
    node.signal(signal.SIGSTOP)
    agent = start(piko, node, service, file)
    eventually(lambda: dialled(node.upstream)[0])
    new = token({"sub": "olga", "piko": {"endpoints": [NAME]}})
    file.write_text(new)
    node.signal(signal.SIGCONT)
    agent.wait_line(lambda line: line["msg"] == "connect.token_file was replaced: this agent does not renew it")
    eventually(lambda: connected(node, NAME))
    assert file.read_text() == new and agents(node)[NAME]["name"] == "olga"


def test_a_server_whose_clock_is_late_makes_no_token_that_has_expired_for_others(node, key):
    assert claims(key)["iat"] <= time.time()
    tomorrow = int(time.time()) + 86400
    held = token({"sub": "device-1", "iat": tomorrow, "piko": {"endpoints": ["device-1"], "key": "token-abc"}})
    new = jwt.decode(ask(node, held)[1]["token"], SECRET, ["HS256"], options={"verify_iat": False})
    assert new["iat"] == tomorrow and new["exp"] == tomorrow + 365 * 86400


def test_a_token_stays_on_the_disk_while_the_server_does_not_accept_it(piko, node, service, tmp_path):
    """Its secret may be mistyped for a minute."""
    own = token({"sub": NAME, "iat": int(time.time()), "piko": {"endpoints": [NAME], "key": "token-abc"}}, "x" * 40)
    file = tmp_path / "token"
    file.write_text(token({"piko": {"endpoints": [""], "device": "device-*"}}, "x" * 40))
    own_file(file).write_text(own + "\n")
    agent = start(piko, node, service, file)
    agent.wait_line(lambda line: line["msg"] == "no token for this device yet")
    assert held(file) == own


def test_two_agents_without_a_machine_id_share_a_device_name(node, key):
    own = ask(node, key)[1]

    def agent(number):
        headers = [bearer(own["token"]), ("User-Agent", "piko/1"), ("x-piko-agent", str(number))]
        return FakeAgent(node.upstream, own["name"], reply(body=str(number).encode()), headers=headers)

    with agent(1), agent(2):
        eventually(lambda: {fetch(node.proxy, own["name"]).body for _ in range(9)} == {b"1", b"2"})


def test_a_lock_out_after_a_swap_is_for_the_device_that_has_the_name_now(piko, node, key):
    first, second = (ask(node, key, secret * 40)[1] for secret in "ab")

    def serve(own, place):
        headers = [bearer(own["token"]), ("User-Agent", "piko/1"), ("x-piko-agent", place), ("x-piko-place", place)]
        FakeAgent(node.upstream, own["name"], reply(), headers=headers).close()

    def refusal(own, place):
        with pytest.raises(Refused) as refused:
            serve(own, place)
        return refused.value.message.status

    for own, place in ((first, "a"), (second, "b")):
        serve(own, place)
    assert "have swapped names" in revoke(piko, node, first["name"], "--swap", second["name"]).out
    revoke(piko, node, first["name"])
    # Both were away and return with their old tokens.
    assert refusal(first, "a") == 410 and refusal(second, "b") == 401
    status, new = ask(node, first["token"])
    assert status == 200 and new["name"] == second["name"]
    assert ask(node, second["token"])[0] == 401
    serve(new, "a")


@pytest.mark.slow
@pytest.mark.parametrize("is_former", [False, True], ids=["key and token", "token in the place of the key"])
def test_a_copied_disk_gets_a_name_of_its_own_and_both_can_be_swapped(piko, node, key, tmp_path, is_former):
    with Service(reply(body=b"first")) as one, Service(reply(body=b"second")) as two:
        disks = [tmp_path / "one", tmp_path / "two"]
        disks[0].mkdir()
        (disks[0] / "key").write_text(key)
        agent = start(piko, node, one, disks[0] / "key")
        name = online(node)
        if is_former:
            agent.stop()
            own_file(disks[0] / "key").replace(disks[0] / "key")
            (disks[0] / "key").write_text((disks[0] / "key").read_text().split()[0])
            agent = start(piko, node, one, disks[0] / "key")
            online(node)
        shutil.copytree(*disks)
        agents_of = [agent, start(piko, node, two, disks[1] / "key")]
        copy = eventually(lambda: next((row for row in agents(node) if row != name and connected(node, row)), None))
        line = audit(node, "two machines were one device: the later one has a name of its own")
        assert (line["name"], line["copy_of"]) == (copy, name) and line["peer"] != line["other_peer"]
        assert copy in json.dumps(json.loads(node.ask("/status/overview", [operator()]).body)["warnings"])

        def bodies():
            return [fetch(node.proxy, endpoint).body for endpoint in (name, copy) for _ in range(5)]

        eventually(lambda: bodies() == [b"first"] * 5 + [b"second"] * 5)
        ended = revoke(piko, node, name, "--swap", copy)
        assert ended.out == f"{name} and {copy} have swapped names.\n", ended.log
        eventually(lambda: bodies() == [b"second"] * 5 + [b"first"] * 5)
        # Both stay what they are.
        for agent in agents_of:
            agent.stop()
        for service, disk in ((two, disks[1]), (one, disks[0])):
            start(piko, node, service, disk / "key")
        eventually(lambda: bodies() == [b"second"] * 5 + [b"first"] * 5)


def test_a_copy_of_an_old_token_is_reported_when_it_is_renewed_and_stays_out_after_its_end(piko, node):
    def made(months, end=MONTH):
        now = int(time.time())
        own = {"endpoints": ["device-1"], "key": "token-abc"}
        return token({"sub": "device-1", "iat": now - months * MONTH, "exp": now + end, "piko": own})

    def renew(held, place, *fields):
        headers = [bearer(held, "authorization"), ("x-piko-place", place), *fields]
        return fetch(node.upstream, "none", "/piko/v1/token", "POST", headers, body=b"").status

    old, expired = made(5), made(5, -60)
    # The device was switched off for months, and writes its new token.
    assert renew(old, "a") == 200 and renew(expired, "a") == 401
    agent = [("User-Agent", "piko/1"), ("x-piko-agent", "1"), ("x-piko-place", "a")]
    FakeAgent(node.upstream, "device-1", reply(), headers=[bearer(made(0)), *agent]).close()
    assert renew(old, "b") == 200
    line = audit(node, "an old token of a device is in use")
    assert line["name"] == "device-1" and line["peer"] != line["other_peer"]
    assert renew(expired, "b") == 401 and renew(expired, "a") == 401


def test_an_agent_says_what_is_wrong_with_the_token_of_a_device(piko, node, key, service, tmp_path):
    file = tmp_path / "token"
    file.write_text(token())
    agent = start(piko, node, service, file)
    assert agent.wait() == 1
    assert "expected connect.token_file with a token of 'piko token agent --device'" in agent.log
    agent.checked = True
    agent = piko.agent("http", node, "device-*", service.addr, "--connect.token", key, wait=False)
    assert agent.wait() == 1 and "expected connect.token_file" in agent.log
    agent.checked = True
    file.write_text(key)
    known = pathlib.Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    for secret, reason in (("device-1", "expected 32 random characters or more"), (known, "got an id of this machine")):
        agent = start(piko, node, service, file, "--connect.device-id", secret)
        assert agent.wait() == 1 and reason in agent.log and secret not in agent.log
        agent.checked = True


def test_agents_of_one_device_share_its_name(piko, node, key, service, tmp_path):
    file = tmp_path / "token"
    file.write_text(key)
    start(piko, node, service, file)
    name = online(node)
    other = start(piko, node, service, file)
    assert other.wait_line(lambda line: line["msg"] == "connected to server")["endpoint_id"] == name
    # Two services that were installed with copies of the token.
    (tmp_path / "ssh").mkdir()
    for path in (file, own_file(file)):
        shutil.copy(path, tmp_path / "ssh")
    flags = ["--connect.token-file", tmp_path / "ssh" / "token"]
    other = piko.agent("tcp", node, "device-*-ssh", service.addr, *flags, wait=False)
    assert other.wait_line(lambda line: line["msg"] == "connected to server")["endpoint_id"] == f"{name}-ssh"
