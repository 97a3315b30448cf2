# SPDX-License-Identifier: MIT
# Files and secrets in the forms in which people, editors, Windows and Kubernetes save them: they mean the same as a
# clean file.

import json
import signal

import jwt
import pytest
from harness.ports import free_port
from harness.process import PikoProcess
from harness.tokens import SECRET, bearer
from peer.client import fetch

CHECK = "--config.check", "--config.expand-env"
VALID = "the configuration is valid\n"

SERVER = """\
proxy:
  timeout: 7s
  access_log:
    disable: true
log:
  subsystems: [proxy, tls]
"""


def shown(piko, tmp_path, content, env=None):
    """The settings that a server has read from a file, by their keys."""
    path = tmp_path / "server.yaml"
    path.write_bytes(content if isinstance(content, bytes) else content.encode())
    ports = [f"--{name}.bind-addr=127.0.0.1:{free_port()}" for name in ("proxy", "upstream", "admin", "cluster.gossip")]
    words = ["server", "--config.path", path, "--config.expand-env", "--log.level=debug", "--engine.loops=1", *ports]
    node = piko.start(PikoProcess, "server", words, env=env)
    node.wait_line(lambda line: line["msg"] == "server started")
    settings = {}
    for line in node.lines():
        if line["msg"] == "configuration":
            settings |= line
    node.stop()
    return settings


@pytest.mark.parametrize("content", [
    SERVER,
    "\ufeff" + SERVER,
    SERVER.replace("\n", "\r\n"),
    SERVER.replace("\n", "\r"),
    SERVER.encode("utf-16"),
    b"\xfe\xff" + SERVER.encode("utf-16-be"),
    SERVER.rstrip() + "  # Zeit läuft\n...\n",
    json.dumps({"proxy": {"timeout": "7s", "access_log": {"disable": True}}, "log": {"subsystems": ["proxy", "tls"]}},
               indent="\t"),
    SERVER.replace("true", "Yes").replace("7s", "7 s").replace("[proxy, tls]", "proxy, tls"),
    SERVER.replace("true", "on\u00a0").replace("[proxy, tls]", "$NAMES"),
    "x: &usual {}\n".replace("x", "admin") + SERVER.replace("proxy:", "proxy:\n  <<: *usual", 1),
])
def test_a_server_file_means_the_same_in_every_form(piko, tmp_path, content):
    settings = shown(piko, tmp_path, content, {"NAMES": "[proxy, tls]"})
    assert (settings["proxy.timeout"], settings["proxy.access_log.disable"]) == ("7s", "true")
    assert settings["log.subsystems"] == "proxy,tls"


def test_a_merged_mapping_fills_only_missing_keys(run, file):
    """The messages show which value is used."""
    text = """
listeners:
  - &first {endpoint_id: a, addr: 1, timeout: 1s, access_log: {disable: yes}}
  - {<<: *first, endpoint_id: b, timeout: 2x}
"""
    words = "agent", "start", "--config.path"
    assert "piko.yaml:4: listeners[1].timeout: expected" in run(*words, file(text)).error
    assert run(*words, file(text.replace("2x", "2s")), "--config.check").text == VALID


@pytest.mark.slow
@pytest.mark.parametrize("secret", [
    "a #b", "a: b", "pa$$word$x", "@a", "!a", "&a", "*a", "%a", "`a", "#a", "- a", "[a", "{a}", "|", ">a", "a'b", 'a"b',
    "a\\nb", "~", "null", "é,ü", "a\nb",
])
def test_no_character_of_a_secret_in_a_variable_has_a_meaning(run, file, secret):
    for place in ("$S", "'${S}'", '"$S"', "|\n    $S"):
        name = file(f"proxy:\n  auth:\n   hmac_secret_key: {place}\n")
        words = "token", "--config.path", name, "--port", "proxy", "--config.expand-env"
        token = run(*words, env={"S": secret}).text.strip()
        jwt.decode(token, secret, ["HS256"])


@pytest.mark.tokenless("the test makes its own tokens")
@pytest.mark.parametrize("form", ["$S", "'$S'", f"|\n    {SECRET}\n", f'"{SECRET}\\n"'])
def test_a_line_break_at_the_end_is_not_a_part_of_a_secret(piko, tmp_path, service, form):
    """`kubectl create secret --from-file` and `echo` add it."""
    (tmp_path / "server.yaml").write_text(f"proxy:\n  auth:\n   hmac_secret_key: {form}\n")
    words = "--config.path", tmp_path / "server.yaml", "--config.expand-env"
    node = piko.server(*words, env={"S": SECRET + "\n"})
    piko.agent("http", node, "web", service.addr)
    # Who signs may have the file with or without it, or as a chart once made it: within quotes, YAML reads a blank.
    for secret in (SECRET, SECRET + "\n", SECRET + " "):
        assert fetch(node.proxy, "web", headers=[bearer(jwt.encode({}, secret, "HS256"))]).status == 200
    assert fetch(node.proxy, "web", headers=[bearer(jwt.encode({}, SECRET + "x", "HS256"))]).status == 401


def test_a_list_can_come_from_a_variable(run, file):
    keys = "0a" * 32, "0b" * 32
    for text, value in [
        ("[$KEYS]", ",".join(keys)), ("$KEYS", ", ".join(keys) + "\n"), ("$KEYS", json.dumps(keys)),
        ("\n    - $KEYS", ",".join(keys)), ("[${KEYS}]", '"' + '","'.join(keys) + '"'),
    ]:
        name = file(f"cluster:\n  gossip:\n    keys: {text}\n")
        assert run("server", "--config.path", name, *CHECK, env={"KEYS": value}).text == VALID, (text, value)
    listeners = '[{"endpoint_id": "a", "addr": "1"}, {"endpoint_id": "b", "addr": "x"}]'
    name = file("listeners: $LISTENERS\n")
    error = run("agent", "start", "--config.path", name, *CHECK, env={"LISTENERS": listeners}).error
    assert error.startswith("listeners[1].addr: expected")


def test_an_empty_file_is_noticed(run, file):
    """A script that failed may have left it."""
    ended = run("server", "--config.path", file("# nothing\n"), *CHECK)
    assert (ended.out, json.loads(ended.err)["msg"]) == (VALID, "no configuration")


@pytest.mark.insecure
@pytest.mark.parametrize("command, text", [
    ("server", "proxy: {bind_addr: localhost, advertise_addr: 10.0.0.1}\nadmin: {bind_addr: 8002}\n"),
    ("server", ("proxy: {domains: piko.example.com, trusted_proxies: '10.0.0.0/8, ::1'}\n"
                "upstream: {auth: {hmac_secret_key: another secret of 32 bytes or more}}\n")),
    ("server", "proxy: {timeout: 1h 30m, limits: {connections: 10_000}}\n"),
    ("agent", "listeners: {endpoint_id: a, addr: 'localhost:3000/'}\n"),
    ("agent", "listeners:\n- {endpoint_id: a, addr: localhost}\nconnect: {url: piko.example.com}\n"),
    ("agent", "listeners:\n- {endpoint_id: a, addr: 'tcp://localhost:5432', protocol: tcp}\n"),
    ("forward", "ports: {addr: 'localhost:5432/', endpoint_id: a}\nconnect: {url: 'localhost:8000'}\n"),
])
def test_a_value_with_only_one_meaning_is_accepted(run, file, command, text):
    words = [command] if command == "server" else [command, "start"]
    assert run(*words, "--config.path", file(text), "--config.check").text == VALID


@pytest.mark.parametrize(
    "value", ["!secret piko_key", "!vault |\n        $ANSIBLE_VAULT;1.1", "!env PIKO_KEY", "!include x"]
)
def test_a_tag_that_piko_does_not_know_is_an_error(run, file, value):
    """The text behind it would be the secret, and everybody could read it."""
    name = file(f"proxy:\n  auth:\n    hmac_secret_key: {value}\n")
    error = run("server", "--config.path", name, "--config.check").error
    assert error.startswith("piko.yaml:3: the value begins with a tag (!)") and "piko_key" not in error


def test_standard_tags_are_read(run, file):
    text = "log: !!map {level: !!str info}\nproxy: {limits: {connections: !!int 5}, domains: !!seq [a.example]}\n"
    assert run("server", "--config.path", file(text), "--config.check").text == VALID


def test_a_second_document_is_an_error_with_its_line(run, file):
    """Nothing would read it, and the protection could be in there."""
    words = "server", "--config.check", "--config.path"
    error = run(*words, file("log: {level: info}\n---\nproxy: {auth: {hmac_secret_key: x}}\n")).error
    assert error == "piko.yaml:3: expected one document; another begins here, after ---"
    for text in ("---\nlog: {level: info}\n---\n# nothing\n", "# a\n---\n---\nlog: {level: info}\n...\n"):
        assert run(*words, file(text)).text == VALID
    assert "loud" in run(*words, file("---\n# nothing\n---\nlog: {level: loud}\n")).error


@pytest.mark.parametrize("text, env, error", [
    ("${NAME:-loud}", {}, 'got "loud"'), ("${NAME-loud}", {}, 'got "loud"'), ("${NAME:-loud}", {"NAME": "info"}, None),
    ("${NAME:?set the level}", {}, "log.level: the variable NAME has no value: set the level"),
    ("$NAME", {"NAME": "info\r\n"}, None),
])
def test_variables_are_written_as_in_compose_files(run, file, text, env, error):
    ended = run("server", "--config.path", file(f"log:\n  level: {text}\n"), *CHECK, env=env)
    assert error in ended.error if error else ended.text == VALID


@pytest.mark.insecure
def test_a_variable_can_come_from_a_file(run, file, tmp_path):
    (tmp_path / "secret").write_text(SECRET + "\n")
    name = file("proxy: {auth: {hmac_secret_key: $KEY}}\ncluster: {gossip: {keys: $KEYS}}\n"
                "upstream: {auth: {hmac_secret_key: another secret of 32 bytes or more}}\n")
    (tmp_path / "keys").write_text("0a" * 32 + "\n" + "0b" * 32 + "\n")
    files = {"KEY_FILE": "secret", "KEYS_FILE": "keys"}
    assert run("server", "--config.path", name, *CHECK, env=files).text == VALID
    words = "token", "--config.path", name, "--port", "proxy", "--config.expand-env"
    jwt.decode(run(*words, env=files).text.strip(), SECRET, ["HS256"])
    missing = run("server", "--config.path", name, *CHECK, env={**files, "KEY_FILE": "none"}).error
    assert 'the file in KEY_FILE, "none", cannot be read; there is no such file' in missing
    (tmp_path / "secret").write_text("\n")
    assert "the variable KEY has no value" in run("server", "--config.path", name, *CHECK, env=files).error


def test_what_came_from_a_file_is_never_shown(piko, run, file, tmp_path):
    (tmp_path / "place").write_text("http://hidden.example:99999\n")
    name = file("connect: {url: $PLACE}\n")
    flags = ["--config.path", name, "--config.expand-env"]
    error = run("agent", "http", "web", "1", *flags, env={"PLACE_FILE": "place"}).error
    assert "connect.url: expected a URL" in error and "hidden" not in error
    (tmp_path / "time").write_text("7s")
    settings = shown(piko, tmp_path, SERVER.replace("7s", "$TIME"), {"TIME_FILE": str(tmp_path / "time"), "NAMES": "x"})
    assert settings["proxy.timeout"] == "[redacted]"


@pytest.mark.insecure
def test_a_configuration_can_come_from_a_pipe(piko, tmp_path):
    """As in `piko server --config.path <(sops -d server.yaml)`. It can be read only once."""
    ports = [f"--{name}.bind-addr=127.0.0.1:{free_port()}" for name in ("proxy", "upstream", "admin", "cluster.gossip")]
    script = 'exec "$0" "$@" --config.path <(echo "domain: piko.example.com"; echo "acme: {disable: true}")'
    words = ["server", "--engine.loops=1", f"--state-dir={tmp_path}/state", *ports]
    node = piko.start(PikoProcess, "server", words, prefix=("bash", "-c", script))
    node.wait_line(lambda line: line["msg"] == "server started")
    node.signal(signal.SIGHUP)
    line = node.wait_line(lambda line: line["msg"] == "configuration not changed")
    assert "could be read only once; restart to change the configuration" in line["error"]


def test_the_error_for_a_file_says_why_it_cannot_be_read(run, tmp_path):
    words = "server", "--config.check", "--config.path"
    assert run(*words, tmp_path).error.endswith("; it is a folder")
    assert run(*words, "none.yaml").error.endswith("; there is no such file")
