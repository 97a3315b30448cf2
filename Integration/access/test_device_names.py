# SPDX-License-Identifier: MIT
# A device keeps its name: through wrong keys and clocks of nodes, lost files, rollbacks, and tokens of other tenants.
# Also what agents without a machine id, such as Go Piko, need from a server.

import os
import shutil
import time

import pytest
from harness.fleet import (
    DAY,
    NEW,
    OLD,
    WRONG,
    Device,
    Server,
    claims,
    device_key,
    device_token,
    is_signed,
    signed_with,
)
from harness.people import Clock
from harness.tokens import token
from harness.usage import eventually
from peer.service import Service
from support.device_names import pytestmark  # noqa: F401

NAME = "device-abcdefghij"
SECRET = "s" * 40


def warnings(server):
    return [line["msg"] for line in server.node.lines() if (line["subsystem"], line["level"]) == ("audit", "warn")]


def test_a_node_with_a_wrong_key_does_not_tell_a_device_to_enrol_again(piko):
    """Agents in the field do that after a 401 to their renewal."""
    good = Server(piko, "good")
    wrong = Server(piko, "wrong", good, upstream=signed_with(WRONG))
    own = good.ask(device_key(), device=SECRET)[1]["token"]
    assert wrong.dial(own, place="a") == 401
    assert wrong.ask(own, place="a")[0] == 503
    wrong.configure(upstream=signed_with(OLD))
    eventually(lambda: wrong.ask(own, place="a")[0] == 200)
    # Now the refusal of a token is final.
    eventually(lambda: wrong.ask(device_token(NAME, WRONG), place="a")[0] == 401)


def test_a_first_node_that_has_not_found_its_peers_does_not_tell_a_device_to_enrol_again(piko):
    """It has gossip keys, but no `cluster.join`. Its key may be the wrong one, unless it verifies the token."""
    first, single = Server(piko, "first"), Server(piko, "single", cluster={})
    for held, status in ((device_token(NAME, WRONG), 503), (device_token(NAME, age=370), 401)):
        assert (first.ask(held, place="a")[0], single.ask(held, place="a")[0]) == (status, 401)


def test_a_key_that_was_signed_with_the_weak_reading_of_a_raw_secret_gets_a_token_with_the_whole_secret(piko):
    raw = bytes(range(65, 85)) + b"\xff\xfe\x80" * 4
    former = raw.decode(errors="replace")
    server = Server(piko, "node", upstream={})
    server.node.stop()
    server.node = piko.server("--upstream.auth.hmac-secret-key", os.fsdecode(raw))
    for secret in (former, raw):
        own = server.ask(device_key(secret), device=SECRET, place="a")[1]["token"]
        renewed = server.ask(own, place="a")[1]["token"]
        assert is_signed(own, raw) and is_signed(renewed, raw)
    line = server.node.wait_line(lambda line: line["msg"] == "secret is not text")
    assert "upstream.auth.hmac_secret_key" in line["error"] and "rotate" in line["error"]


def test_an_agent_keeps_its_token_when_a_node_refuses_it(piko, service):
    """A node of Go Piko sends a 401 whatever their peers would do."""
    server = Server(piko, "node")
    device = Device(piko, "device", device_key(), service.addr).start(server.node.upstream_url)
    device.connected()
    device.stop()
    asked = []

    def refuse(conn, head):
        asked.append(head.get("authorization").split()[1].decode())
        conn.reply(401, b'{"error":"invalid token"}')

    with Service(refuse) as wrong:
        device.start(f"http://{wrong.addr}")
        device.agents[-1].wait_line(lambda line: "401" in line.get("error", "") and "token " in line["msg"])
        device.stop()
    assert set(asked) == {device.token}


def test_a_node_with_a_wrong_clock_renames_nobody(piko, tmp_path):
    clock = Clock(tmp_path)
    clock.set(401 * DAY)
    good = Server(piko, "good")
    own = good.ask(device_key(), device=SECRET)[1]
    with good.tunnel(own["token"], place="a", agent="1"):
        ahead = Server(piko, "ahead", good, env=clock.env)
        eventually(lambda: ahead.page("/status/problems")["problems"])
        assert ahead.ask(own["token"], place="a", taken=own["name"])[0] == 503
        # The node has discarded what the table knows of the device, and sees a tunnel of its name.
        again = ahead.ask(device_key(), device=SECRET, place="a")[1]
        assert again["name"] == own["name"]
        assert claims(again["token"])["iat"] < time.time() + DAY


def test_a_device_reboots_after_a_node_had_a_wrong_clock(piko, tmp_path):
    clock = Clock(tmp_path)
    server = Server(piko, "node", env=clock.env)
    own = device_token(NAME)
    clock.set(100 * DAY)
    assert server.dial(own, place="before") == 101
    clock.set(0)
    assert server.dial(own, place="after") == 101


def test_a_wrong_clock_does_not_make_a_node_forget_a_read_only_device(piko, tmp_path):
    clock = Clock(tmp_path)
    server = Server(piko, "node", env=clock.env)
    own = device_token(NAME, age=360)
    assert server.ask(own, place="a", unsaved="1")[0] == 200
    for days in (500, 10):
        server.node.stop()
        clock.set(days * DAY)
        server.start()
    assert server.ask(own, place="a", unsaved="1")[0] == 200


@pytest.mark.parametrize("nodes", [1, pytest.param(2, marks=pytest.mark.slow)])
def test_a_device_whose_token_has_expired_returns_under_its_name(piko, service, nodes):
    first = Server(piko, "first")
    last = Server(piko, "last", first) if nodes == 2 else first
    expired = device_token(NAME, age=370)
    eventually(lambda: first.ask(expired, place="a")[0] == 401)
    assert last.ask(device_key(), device="o" * 40, place="b")[1]["name"] != NAME
    assert last.ask(device_key(), device=SECRET, place="a")[1]["name"] == NAME

    device = Device(piko, "device", device_key(), service.addr)
    device.own.write_text(device_token("device-kmnpqrstuv", age=370))
    assert device.start(last.node.upstream_url).connected() == "device-kmnpqrstuv"


def test_a_replaced_token_that_has_expired_opens_no_name(piko):
    server = Server(piko, "node", cluster={})
    assert server.dial(device_token(NAME), place="a") == 101
    assert server.ask(device_token(NAME, age=370), place="thief")[0] == 401
    assert server.ask(device_key(), device=SECRET, place="thief")[1]["name"] != NAME


def test_a_device_waits_for_a_file_that_it_cannot_read(piko, service):
    server = Server(piko, "node")
    device = Device(piko, "device", device_key(), service.addr)
    # Root can read every file, but no folder.
    aside = device.own.with_name("aside")
    aside.mkdir()
    (aside / "content").touch()
    device.own.symlink_to(aside)
    device.start(server.node.upstream_url)
    device.agents[-1].wait_line(lambda line: line.get("error", "").startswith("cannot read"))
    device.own.with_name("readable").write_text(device_token(NAME))
    device.own.with_name("readable").replace(device.own)
    assert device.connected() == NAME


def test_a_device_has_its_name_again_after_a_rollback_to_0_1_0(piko, service):
    server = Server(piko, "node")
    device = Device(piko, "device", device_key(), service.addr)
    name = device.start(server.node.upstream_url).connected()
    for second in ("device-kmnpqrstuv", "device-kmnpqrstuv"):
        device.stop()
        # That version enrols again or renews, writes the token over the key, and deletes the device's file.
        device.file.write_text(device_token(second, age=len(device.agents)))
        device.own.unlink()
        assert device.start(server.node.upstream_url).connected() == name
        assert claims(device.token)["sub"] == name
    assert server.command("revoke", "--token-file", device.file).out.startswith(name)


def test_the_copy_replaces_a_damaged_file_but_makes_no_clones_of_an_image(piko, service):
    server = Server(piko, "node")
    device = Device(piko, "device", device_key(), service.addr)
    name = device.start(server.node.upstream_url).connected()
    device.stop()
    device.own.write_text(device.token[:60])
    assert device.start(server.node.upstream_url).connected() == name
    device.stop()
    # The path of the key is a part of what identifies a machine.
    clone = Device(piko, "clone", device.file.read_text(), service.addr)
    shutil.copy(device.file.with_name("key.device-copy"), clone.file.parent)
    assert clone.start(server.node.upstream_url).connected() != name


def test_a_setting_admits_read_only_devices_of_0_1_0_and_the_list_of_problems_names_it(piko):
    server = Server(piko, "node")
    key, hardware = device_key(), {"device": "h" * 64, "machine": "h" * 64}
    assert server.ask(key, **hardware)[0] == 403
    problem = eventually(lambda: server.page("/status/problems")["problems"])[0]
    assert problem["kind"] == "device_refused" and "upstream.allow_devices_without_id" in problem["advice"]
    server.configure(upstream={**signed_with(OLD), "allow_devices_without_id": True})
    own = server.ask(key, **hardware)[1]
    assert server.dial(own["token"]) == 101
    server.node.stop()
    shutil.rmtree(server.state)
    server.start()
    assert server.ask(key, **hardware)[1]["name"] == own["name"]
    assert server.ask(key, device="i" * 64, machine="i" * 64)[1]["name"] != own["name"]


@pytest.mark.parametrize("fields", [{}, {"agent": "2"}], ids=["no headers", "no machine id"])
def test_a_replaced_token_is_reported_without_a_place_too(piko, tmp_path, fields):
    clock = Clock(tmp_path)
    server = Server(piko, "node", env=clock.env)
    # One token for both: a second one may be a second newer, and would count as a renewal.
    own = device_token(NAME)
    assert server.dial(own, place="a") == 101
    clock.set(60)
    assert server.dial(own, **fields) == 101 and not warnings(server)
    assert server.dial(device_token(NAME, age=31), **fields) == 101
    eventually(lambda: "an old token of a device is in use" in warnings(server))


def tenants():
    return {"tenants": [{"id": "a", "endpoints": ["a-*"], **signed_with(NEW)},
                        {"id": "b", "endpoints": ["device-*"], **signed_with(OLD)}]}


def test_a_tenant_cannot_rename_the_device_of_another(piko):
    server = Server(piko, "node", upstream=tenants())
    own = device_token(NAME, age=2)
    forged = token({"sub": NAME, "iat": int(time.time()), "piko": {"endpoints": ["a-web"], "key": "token-b"}}, NEW)
    with server.tunnel(forged, "a-web", tenant_id="a", place="x", agent="1"):
        assert server.ask(own, tenant_id="b", place="b", taken=NAME)[1]["name"] == NAME
        assert server.dial(own, tenant_id="b", place="b", agent="2") == 101
        assert not warnings(server)
    server.command("revoke", NAME)
    assert server.dial(own, tenant_id="b") == server.dial(forged, "a-web", tenant_id="a") == 401


def test_entries_without_a_tenant_keep_working_and_a_tenant_has_swaps_of_its_own(piko):
    """A node without tenants writes the entries as earlier versions did."""
    server = Server(piko, "node")
    other, third = "device-kmnpqrstuv", "device-wxyz234567"
    own = {name: device_token(name, age=2) for name in (NAME, other, third)}
    for name in (NAME, other):
        assert server.dial(own[name], place=name[-1]) == 101
    server.command("revoke", NAME, "--swap", other)
    server.node.stop()
    server.sections["upstream"] = tenants()
    server.start()
    assert server.ask(own[NAME], tenant_id="b")[1]["name"] == other
    assert server.dial(own[third], tenant_id="b", place="c") == 101
    server.command("revoke", third, "--swap", other)
    assert [server.ask(own[name], tenant_id="b")[1]["name"] for name in (NAME, third)] == [third, other]
    assert server.ask(device_token(third, NEW, age=2), tenant_id="a")[1]["name"] == third
