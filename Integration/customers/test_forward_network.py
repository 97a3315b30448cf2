# SPDX-License-Identifier: MIT
# `piko forward network` with small clients: where connections go, names, and what cannot work. Real clusters are in
# test_forward_network_clusters.py. In each test, a store of the vendor listens on the customers' port, and must stay unused.

import contextlib
import errno
import json
import os
import pathlib
import signal
import socket
import statistics
import subprocess
import time

import pytest
from harness.blackhole import drop_packets, pass_packets
from harness.durations import timed
from harness.needs import require
from harness.piko import binary
from harness.tokens import token
from harness.usage import eventually
from peer.service import Service
from support.networks import (
    CUSTOMERS,
    MARKS,
    MEMBERS,
    POD_NAMES,
    answering,
    events,
    vendor_and_customers,
)

pytestmark = MARKS
CLIENTS = pathlib.Path(__file__).with_name("clients")


@pytest.fixture
def networks(tmp_path, loops):
    with vendor_and_customers(tmp_path, loops) as networks:
        networks.local_store()
        for name in CUSTOMERS:
            for host in (*MEMBERS.values(), "127.0.0.1", "fd00::11"):
                networks.store(name, host)
        yield networks.connect("acme")


def messages(lines):
    return [line["msg"] for line in lines]


def silent_member(networks, port=7001):
    listener = networks.stack.enter_context(networks.place.within(0, lambda: socket.create_server(("10.2.0.11", port))))
    drop_packets(listener)
    return listener


def test_each_connection_reaches_its_customer_by_the_name_or_address_that_was_used(networks):
    networks.connect("globex")
    for name in CUSTOMERS:
        printed, log = networks.python("""
            print(ask("One.Corp"), ask("10.2.0.13"), ask("localhost"), ask("::1"), ask("0.0.0.0"))
            mapped = socket.socket(socket.AF_INET6)
            mapped.connect(("::ffff:" + socket.gethostbyname("two.corp"), 7000))
            only = socket.socket(socket.AF_INET6)
            only.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            only.connect(("fd00::11", 7000))
            print(talk(mapped), talk(only))
            subprocess.run(["bash", "-c", "exec 3<>/dev/tcp/three.corp/7000; printf x >&3; head -c 4 <&3"], check=True)
            """, endpoint=name)
        assert printed == [name] * 7 + [name[:4]] and not log
        hosts = ["one.corp", "10.2.0.13", "localhost", "localhost", "localhost", "two.corp", "[fd00::11]", "three.corp"]
        assert networks.targets(name) == [f"{host}:7000" for host in hosts]


def test_a_member_that_is_down_or_not_allowed_refuses_the_connect_with_one_message(networks):
    printed, log = networks.python("""
        for _ in range(3):
            for target in (("one.corp", 7001), ("gone.corp", 7000), ("example.com", 7000)):
                print(outcome(lambda: socket.create_connection(target)))
        print(ask("one.corp"))
        """)
    assert printed == ["ECONNREFUSED"] * 9 + ["acme"]
    assert [line["target"] for line in log] == ["one.corp:7001", "gone.corp:7000", "example.com:7000"]
    assert "allow list" in log[2]["error"]


@timed(1.0)
def test_a_silent_member_holds_the_connect_for_a_second_and_a_later_failure_refuses_it(networks, limit):
    member = silent_member(networks)
    job = networks.start_job(*networks.program("""
        sock, start = socket.socket(), time.monotonic()
        sock.setblocking(False)
        first, seconds = outcome(lambda: sock.connect(("one.corp", 7001))), time.monotonic() - start
        port = next(line.split()[2] for line in open("/proc/net/tcp") if line.split()[3] == "02")
        print(first, seconds, ask("two.corp"))
        sock.setblocking(True)
        print(outcome(lambda: sock.sendall(b"lost")))
        host = socket.inet_ntoa(bytes.fromhex(port[:8])[::-1])
        print(outcome(lambda: socket.create_server((host, int(port[9:], 16)))))
        """))
    eventually(lambda: "acme" in job.out)
    member.close()
    assert job.wait(30) == 0
    first, seconds, _, end, takeover = job.out.split()
    assert first == "EINPROGRESS" and 0.5 < float(seconds) < limit and end == "ECONNREFUSED"
    assert takeover == "EADDRINUSE", "another listener could get the socket's SYN"


def test_a_connect_is_refused_although_its_target_has_just_accepted_another(networks):
    member = silent_member(networks)
    pass_packets(member)
    member.settimeout(30)
    job = networks.start_job(*networks.program("""
        with socket.create_connection(("10.2.0.11", 7001)) as first:
            first.recv(1)
            print(socket.socket().connect_ex(("10.2.0.11", 7001)))
        """))
    with member.accept()[0] as first:
        member.close()
        first.sendall(b"x")
        assert (job.wait(30), int(job.out)) == (0, errno.ECONNREFUSED)


def test_a_command_visits_more_targets_than_the_forward_has_descriptors(networks):
    """The forward remembers each stand-in port, so a target's port must reopen with the same number."""
    code = """
        def port_of(name):
            with socket.create_connection((name, 7000)) as sock:
                return sock.getpeername()

        names = [f"shard-{number}.corp" for number in range(300)]
        first = port_of(names[0])
        print(*{ask(name) for name in names})
        print(first == port_of(names[0]))
        """
    networks.customer_files[0].write_text("".join(f"10.2.0.11 shard-{number}.corp\n" for number in range(300)))
    assert networks.python(code, prefix=["prlimit", "--nofile=400"]) == (["acme", "True"], [])


def test_a_sender_cannot_connect_to_a_silent_member_and_its_fallback_succeeds(networks):
    silent_member(networks)
    printed, _ = networks.python("""
        print(outcome(lambda: socket.create_connection(("one.corp", 7001), timeout=1.5).sendall(b"lost")))
        print(ask("two.corp"))
        """)
    assert "TimeoutError" in printed[0] and printed[-1] == "acme"


@pytest.mark.parametrize("interval", [0, 0.3], ids=["once", "restarted by signals"])
def test_a_member_that_responds_after_the_hold_gets_one_connection_with_all_bytes(networks, interval):
    member = silent_member(networks)
    job = networks.start_job(*networks.program(f"""
        import signal
        signal.signal(signal.SIGALRM, lambda *_: None)
        signal.siginterrupt(signal.SIGALRM, False)
        signal.setitimer(signal.ITIMER_REAL, {interval}, {interval})
        threading.Timer(1.5, print, ["waiting"]).start()
        with socket.create_connection(("one.corp", 7001)) as sock:
            sock.sendall(b"hello")
        signal.setitimer(signal.ITIMER_REAL, 0)
        """))
    eventually(lambda: job.out)
    pass_packets(member)
    assert job.wait(30) == 0, job.log
    assert member.accept()[0].makefile().read() == "hello" and networks.targets() == ["one.corp:7001"]


def test_only_the_named_exceptions_stay_on_this_machine(networks):
    networks.hosts.write_text("127.0.0.1 localhost\n10.2.0.12 cache.internal cache\n")
    networks.store("acme", "10.2.0.11", 5432)
    with Service(answering("own"), raw=True, host="0.0.0.0", port=5432):
        flags = ["--except", "warehouse.own:5432,10.2.0.13:5432", "--except", "cache,gone.internal"]
        printed, log = networks.python("""
            print(*(ask(host, 5432) for host in ("warehouse.own", "10.2.0.13", "cache", "one.corp", "localhost")))
            print(ask("warehouse.own"), ask("10.2.0.13"), ask("gone.internal"))
            """, flags=flags)
    assert printed == ["own", "own", "own", "acme", "ECONNREFUSED", "ECONNREFUSED", "acme", "ECONNREFUSED"]
    assert (log[-1]["msg"], log[-1]["target"]) == ("excepted target not reached", "gone.internal:7000")


def test_the_commands_own_server_needs_an_exception_which_leaves_dns_alone(networks):
    code = """
        server = socket.create_server(("127.0.0.1", 7002))
        print(outcome(lambda: socket.create_connection(("localhost", 7002)) and "connected"), ask("one.corp"))
        """
    assert networks.python(code)[0] == ["ECONNREFUSED", "acme"]
    assert networks.python(code, flags=["--except", "localhost"])[0] == ["connected", "acme"]


def test_other_ways_to_open_a_connection_fail_and_udp_goes_directly(networks):
    printed, _ = networks.python("""
        target = ("10.2.0.13", 7000)
        print(outcome(lambda: socket.socket().sendto(b"x", socket.MSG_FASTOPEN, target)))
        print(outcome(lambda: socket.socket().sendmsg([b"x"], [], socket.MSG_FASTOPEN, target)))
        print(outcome(lambda: socket.socket().setsockopt(socket.IPPROTO_TCP, 30, 1)))
        print(*(outcome(lambda: socket.socket(proto=number)) for number in (socket.IPPROTO_MPTCP, socket.IPPROTO_SCTP)))
        print(libc.syscall(425, 1, ctypes.create_string_buffer(120)), errno.errorcode[ctypes.get_errno()])
        one, other = socket.socket(type=socket.SOCK_DGRAM), socket.socket(type=socket.SOCK_DGRAM)
        one.bind(target), other.bind(("127.0.0.1", 7002)), other.sendto(b"udp", target)
        print(one.recvfrom(9) == (b"udp", ("127.0.0.1", 7002)))
        """)
    assert printed == ["ENOTSUP", "ENOTSUP", "ENOPROTOOPT", "EPROTONOSUPPORT", "EPROTONOSUPPORT", "-1", "ENOSYS", "True"]


@pytest.mark.require("x86-64")
def test_a_32_bit_system_call_fails(networks):
    source = networks.write("old.c", 'int main(void) { int call = 20; __asm__("int $0x80" : "+a"(call)); return -call; }')
    networks.job(networks.compile("old", "gcc", source), status=38)


def test_connections_fail_after_the_forward_has_died_or_the_command_has_ended(networks):
    program = networks.program("""
        forward = os.getppid()
        if os.fork():
            os.read(os.open("ready", os.O_RDONLY), 1)
            os._exit(os.kill(forward, signal.SIGKILL) or 0 if sys.argv[1] == "dies" else 0)
        # The daemon is no child of the command.
        os.setsid()
        if os.fork():
            os._exit(0)
        print(ask("10.2.0.13"))
        open("ready", "w").close()
        while open(f"/proc/{forward}/stat").read().split()[2] != "Z":
            time.sleep(0.01)
        print(ask("10.2.0.13"))
        """)
    os.mkfifo(networks.home / "ready")
    (networks.home / "ready").chmod(0o666)
    for how, status in (("dies", -signal.SIGKILL), ("ends", 0)):
        job = networks.start_job(*program, how)
        assert eventually(lambda job=job: job.out.split()[1:] and job.out.split()) == ["acme", "ENOSYS"]
        assert job.wait() == status


def test_a_stand_in_port_resets_every_socket_that_was_not_intercepted(networks):
    received = []
    networks.store("acme", "10.2.0.11", 7001, lambda conn: received.append(conn.read_to_end()))
    job = networks.start_job(*networks.program("""
        for number in range(100):
            with socket.create_connection(("one.corp", 7001)) as sock:
                if number == 0:
                    print(*sock.getpeername())
                    while not os.path.exists("go"):
                        time.sleep(0.01)
                sock.sendall(b"job")
                sock.shutdown(socket.SHUT_WR)
                sock.recv(1)
        """))
    host, port = eventually(lambda: job.out.endswith("\n") and job.out.split())
    with pytest.raises(ConnectionResetError), socket.create_connection((host, port)) as stranger:
        stranger.recv(1)

    (networks.home / "go").touch()
    while job.running:
        with contextlib.suppress(OSError), socket.create_connection((host, port)) as stranger:
            stranger.sendall(b"stranger")
        time.sleep(0.001)
    assert job.wait() == 0 and received == [b"job"] * 100 and len(networks.targets()) == 100


def test_the_bytes_of_a_client_that_closes_before_its_connection_is_accepted_arrive(networks):
    received = []
    networks.store("acme", "10.2.0.11", 7001, lambda conn: received.append(conn.read_to_end()))
    # On one processor, the client runs on while the forward waits.
    processor = str(min(os.sched_getaffinity(0)))
    source = networks.write("send.c", r"""
        #include <arpa/inet.h>
        #include <unistd.h>
        int main(void) {
            struct sockaddr_in to = {AF_INET, htons(7001), {inet_addr("10.2.0.11")}};
            for (int count = 0; count < 50; count++) {
                int fd = socket(AF_INET, SOCK_STREAM, 0);
                if (connect(fd, (void *)&to, sizeof to) || write(fd, "job", 3) != 3 || close(fd)) return 1;
            }
        }""")
    job = networks.job(networks.compile("send", "gcc", source), prefix=["taskset", "-c", processor])
    eventually(lambda: received == [b"job"] * 50)
    assert not events(job)


def test_a_repeated_connect_opens_one_session_and_the_socket_stays_the_same(networks):
    printed, _ = networks.python("""
        sock, poll = socket.socket(), select.epoll()
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 77)
        poll.register(sock, select.EPOLLIN)
        sock.setblocking(False)
        print(*(errno.errorcode.get(sock.connect_ex(("one.corp", 7000)), 0) for _ in range(3)))
        sock.send(b"x")
        print(len(poll.poll(10)), sock.recv(9).decode(), sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE))

        # Another process gets the socket, and connects it.
        ours, theirs = socket.socketpair()
        if not os.fork():
            socket.socket(fileno=socket.recv_fds(theirs, 1, 1)[1][0]).connect(("two.corp", 7000))
            os._exit(0)
        passed = socket.socket()
        socket.send_fds(ours, [b"x"], [passed.fileno()])
        os.wait()
        print(outcome(lambda: passed.connect(("three.corp", 7000))), talk(passed))
        """)
    assert printed == ["EINPROGRESS", "0", "EISCONN", "1", "acme", "77", "EISCONN", "acme"]
    assert networks.targets() == ["one.corp:7000", "two.corp:7000"]


def test_connects_under_a_storm_of_signals_open_one_session_each(networks):
    printed, _ = networks.python("""
        signal.signal(signal.SIGALRM, lambda *_: None)
        signal.siginterrupt(signal.SIGALRM, False)
        signal.setitimer(signal.ITIMER_REAL, 0.0005, 0.0005)
        print(*{ask("10.2.0.11") for _ in range(200)})
        signal.setitimer(signal.ITIMER_REAL, 0)
        """)
    assert printed == ["acme"] and len(networks.targets()) == 200


def test_a_program_may_reuse_its_address_and_change_the_host_or_the_port(networks):
    networks.store("acme", "10.2.0.12", 7001)
    with Service(answering("own"), raw=True, host="10.2.0.13", port=7001):
        printed, _ = networks.python("""
            address = ctypes.create_string_buffer(struct.pack("H", socket.AF_INET), 16)
            def connect(host=None, port=None):
                if host:
                    address[4:8] = socket.inet_aton(socket.gethostbyname(host))
                if port:
                    address[2:4] = port.to_bytes(2, "big")
                sock = socket.socket()
                return libc.connect(sock.fileno(), address, 16) or talk(sock)
            print(connect("one.corp", 7000), connect(), connect("10.2.0.12"), connect(port=7001), connect("10.2.0.13"))
            """, flags=["--except", "10.2.0.13:7001"])
    assert printed == ["acme"] * 4 + ["own"]
    assert networks.targets() == ["one.corp:7000", "one.corp:7000", "10.2.0.12:7000", "10.2.0.12:7001"]


def test_many_threads_reach_their_own_members_while_one_member_is_silent(networks):
    member = silent_member(networks)
    for name, host in MEMBERS.items():
        networks.store("acme", host, 7002, answering(name))
    job = networks.start_job(*networks.program(f"""
        threading.Thread(target=socket.create_connection, args=[("one.corp", 7001)], daemon=True).start()
        names, barrier, results = {list(MEMBERS)} * 100, threading.Barrier(300), []
        def work(name):
            barrier.wait()
            results.append(ask(name, 7002) == name)
        threads = [threading.Thread(target=work, args=(name,)) for name in names]
        [thread.start() for thread in threads], [thread.join() for thread in threads]
        print(sum(results))
        """))
    eventually(lambda: job.out, 60)
    member.close()
    assert job.wait(30) == 0 and job.out == "300\n"


def test_closed_connections_of_a_command_keep_no_memory(networks):
    printed, _ = networks.python("""
        for count in (200, 1000):
            assert all(ask("one.corp") == "acme" for _ in range(count))
            print(open(f"/proc/{os.getppid()}/status").read().split("RssAnon:")[1].split()[0])
        """)
    before, after = map(int, printed)
    assert after - before < 1000, "KiB"


def test_a_session_resumes_after_its_node_has_crashed(networks):
    job = networks.start_job(*networks.program("""
        sock = socket.create_connection(("one.corp", 7000))
        print(talk(sock))
        while not os.path.exists("go"):
            time.sleep(0.01)
        print(talk(sock), ask("two.corp"))
        """))
    eventually(lambda: job.out)
    networks.replace_node()
    (networks.home / "go").touch()
    assert job.wait(60) == 0 and job.out.split() == ["acme"] * 3
    assert networks.targets() == ["one.corp:7000", "two.corp:7000"]


def test_a_session_is_compressed_and_audited(networks):
    customer = networks.connect("globex", compress=True).customers["globex"]
    networks.store("globex", "10.2.0.11", 7001, lambda conn: conn.send(str(len(conn.read_to_end())).encode()))
    printed, _ = networks.python("""
        sock = socket.create_connection(("one.corp", 7001))
        sock.sendall(b"a row of a table" * 100_000)
        sock.shutdown(socket.SHUT_WR)
        print(sock.recv(99).decode())
        """, endpoint="globex")
    [line] = customer.wait("session ended")
    assert printed == ["1600000"] and (line["user"], line["target"]) == ("ann", "one.corp:7001")
    assert 0 < line["compressed_received"] < line["received"] / 3


# Names


def build_client(networks, resolver):
    """A program that takes host names, and prints what each answers on port 7000."""
    if resolver == "java":
        return ["java", "-XX:TieredStopAtLevel=1", CLIENTS / "Ask.java"]
    if resolver == "go":
        env = {**os.environ, "CGO_ENABLED": "0", "GOCACHE": str(networks.home / "cache")}
        subprocess.run(["go", "build", "-o", networks.home / "ask", CLIENTS / "ask.go"], env=env, check=True, timeout=120)
        return [networks.home / "ask"]
    if resolver == "c-ares":
        require("ares")
    words = {"glibc": ["gcc"], "musl": ["musl-gcc", "-static"], "c-ares": ["gcc", "-DARES", "-Wl,--no-as-needed", "-lcares"]}
    return [networks.compile("ask", *words[resolver], CLIENTS / "ask.c")]


@pytest.mark.parametrize("resolver", ["glibc", *(pytest.param(name, marks=pytest.mark.long) for name in ("musl", "go", "java", "c-ares"))])
def test_names_travel_without_the_search_domains_of_this_machine(networks, resolver):
    if resolver == "java":
        require("java")
    client = build_client(networks, resolver)
    pod = "search jobs.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n"
    for settings in ("nameserver 10.77.0.53\nnameserver 10.77.0.54\n" + pod, "nameserver ::1\nsearch corp\n",
                     "nameserver 127.0.0.53\noptions use-vc\n"):
        networks.resolver.write_text(settings)
        names = ["one.corp", "db", *POD_NAMES]
        # musl does not search for a name with enough dots, so the forward must find it in the command line.
        shown = names if resolver == "musl" else []
        before = len(networks.targets())
        job = networks.job("xargs", "-a", networks.write("names", "\n".join(names)), *client, *shown)
        assert job.out.split() == ["acme"] * len(shown + names), settings
        assert networks.targets()[before:] == [f"{name}:7000" for name in shown + names], settings


def test_a_name_has_no_ipv6_address_and_an_answer_comes_from_the_configured_server(networks):
    printed, _ = networks.python(r"""
        sock = socket.socket(type=socket.SOCK_DGRAM)
        for kind in (1, 28, 33):
            sock.sendto(b"\0\7\1\0\0\1\0\0\0\0\0\0\3one\4corp\0" + struct.pack(">HH", kind, 1), ("10.77.0.53", 53))
            answer, sender = sock.recvfrom(512)
            print(f"{answer[3] & 15},{answer[7]},{sender[0]}:{sender[1]}")
        """)
    assert printed == ["0,1,10.77.0.53:53", "0,0,10.77.0.53:53", "0,0,10.77.0.53:53"]


def test_a_name_in_the_hosts_file_travels_as_that_name_unless_its_address_has_several(networks):
    networks.hosts.write_text("127.0.0.1 localhost box three.corp\n10.2.0.13 one.corp one\n10.2.0.12 two.corp db\n")
    printed, log = networks.python('print(ask("one.corp"), ask("localhost"), ask("two.corp"), ask("db"))')
    assert printed == ["acme", "acme", "ECONNREFUSED", "ECONNREFUSED"]
    assert [line["hosts"] for line in log] == ["two.corp, db"]
    networks.job(*networks.program("ask(sys.argv[1])"), "three.corp")
    assert networks.targets() == ["one.corp:7000", "localhost:7000", "three.corp:7000"]


def test_name_services_and_local_databases_are_refused_but_other_unix_sockets_work(networks):
    for folder in ("nscd", "resolve"):
        (networks.home / folder).mkdir()
    paths = [networks.home / name for name in ("nscd/socket", "resolve/io.systemd.Resolve", ".s.PGSQL.5432", "mysqld.sock", "agent")]
    for path in paths:
        listener = networks.stack.enter_context(socket.socket(socket.AF_UNIX))
        listener.bind(str(path))
        listener.listen()
        path.chmod(0o666)
    printed, _ = networks.python(f"""
        print(*(outcome(lambda: socket.socket(socket.AF_UNIX).connect(path)) for path in {list(map(str, paths))}))
        """)
    assert printed == ["ENOENT", "ENOENT", "EACCES", "EACCES", "None"]

    require("psql")
    job = networks.job("psql", "-c", "select 1", status=2, env={"PGHOST": str(networks.home), "PGUSER": "ann"})
    assert "refused a connection to a local database" in job.log


# The command


def test_where_it_cannot_work_the_command_does_not_start(networks):
    inner = [binary(), "forward", "network", "acme", "--"]
    for words, options, reason in (
        (inner, {}, "inside another such command"), ([], {"prefix": ["setarch", "--uname-2.6"]}, "Linux 5.9"),
        ([], {"env": {"NO_SECCOMP": "1"}}, "gVisor"),
    ):
        job = networks.job(*words, "echo", "started", status=1, **options)
        assert not job.out and reason in job.log and "piko forward proxy" in job.log

    job = networks.job("echo", "started", status=1, endpoint="globex")
    assert not job.out and messages(events(job)) == ["endpoint not reached"]


@pytest.mark.long
def test_under_gvisor_the_command_does_not_start(tmp_path):
    require("runsc")
    sandbox = ["runsc", "--network=none", "--ignore-cgroups", "--root", tmp_path, "do"]
    done = subprocess.run([*sandbox, binary(), "forward", "network", "acme", "--", "echo", "started"],
                          capture_output=True, text=True, timeout=60, check=False)
    output = done.stdout + done.stderr
    assert done.returncode == 1 and "piko forward proxy" in output and "started" not in output, output


def test_a_child_that_cannot_be_inspected_gets_errors_and_one_message(networks):
    printed, log = networks.python("""
        libc.prctl(4, 0)  # PR_SET_DUMPABLE
        print(ask("10.2.0.13"), ask("10.2.0.11"))
        """)
    assert printed == ["EACCES"] * 2
    assert messages(log) == ["refused the connections of a process that cannot be inspected"]


def test_signals_the_exit_status_and_the_arguments_are_the_commands(networks):
    assert networks.job("sh", "-c", 'echo "{port}$PGHOST"; exit 7', status=7).out == "{port}\n"
    assert "command not found" in networks.job("no-such-program", status=127).log
    job = networks.start_job("sh", "-c", "echo started; exec sleep 60", flags=["--log.level", "debug"])
    eventually(lambda: job.out)
    job.signal(signal.SIGTERM)
    assert job.wait() == 128 + signal.SIGTERM
    job.check_nothing_left()


def test_a_command_that_succeeds_without_any_of_its_sessions_fails(networks):
    with Service(answering("own"), raw=True, host="0.0.0.0", port=5432):
        code = 'print(ask("one.corp", 7001), ask("warehouse.own", 5432))'
        printed, log = networks.python(code, flags=["--except", "warehouse.own"], status=1)
    assert printed == ["ECONNREFUSED", "own"] and "none of its sessions opened" in log[-1]["error"]


def test_an_endpoint_may_be_named_network(networks):
    with Service(answering("plain"), raw=True) as service:
        networks.piko.agent("tcp", networks.node, "network", service.addr)
        program = networks.program("print(ask(sys.argv[1], int(sys.argv[2])))")
        for words in (["network"], ["--log.level", "warn", "network"], ["network", "--log.level", "warn"], ["7003", "network"]):
            job = networks.start("forward", *words, "--", *program, "{host}", "{port}")
            assert job.wait() == 0 and job.out == "plain\n", job.log


def test_a_token_for_one_target_reaches_that_spelling_only(networks):
    networks.connect("globex")
    env = {"PIKO_CONNECT_TOKEN": token(sub="migration", piko={"endpoints": ["acme/one.corp:7000"]})}
    printed, log = networks.python("""
        print(ask("two.corp"), ask("one.corp"), ask("10.2.0.11"), ask("one.corp", 7001), ask("one.corp"))
        """, env=env)
    assert printed == ["ECONNREFUSED", "acme", "ECONNREFUSED", "ECONNREFUSED", "acme"]
    assert [line["target"] for line in log] == ["two.corp:7000", "10.2.0.11:7000", "one.corp:7001"]
    assert not networks.job("echo", "started", status=1, endpoint="globex", env=env).out


@pytest.mark.alone
def test_throughput_and_dials_are_close_to_those_of_one_port(networks):
    """With the optimized program, and -rP for the figures."""
    networks.start_in("acme", networks.compile("measure", "gcc", "-O2", CLIENTS / "measure.c"), "serve", "10.2.0.11", 7005)
    forms = {"to": (["acme", "--to", "one.corp:7005"], ["{host}", "{port}"]), "network": (["network", "acme"], ["one.corp", 7005])}
    figures = {name: [] for name in forms}
    for _ in range(7):
        for name, (words, address) in forms.items():
            job = networks.start("forward", *words, "--", networks.home / "measure", "ask", *address)
            assert job.wait(60) == 0, job.log
            figures[name].append(json.loads(job.out))
    medians = {name: {key: statistics.median(run[key] for run in runs) for key in runs[0]} for name, runs in figures.items()}
    print(medians)
    assert medians["network"]["dial_ms"] < medians["to"]["dial_ms"] + 1
    assert medians["network"]["mb_per_s"] > 0.9 * medians["to"]["mb_per_s"]
