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
from cluster.place import run
from harness.blackhole import drop_packets, pass_packets
from harness.durations import timed
from harness.needs import require
from harness.piko import binary
from harness.tokens import token
from harness.usage import eventually
from peer.link import DistantLink
from peer.service import Service
from support.networks import (
    AS_NOBODY,
    CUSTOMERS,
    MARKS,
    MEMBERS,
    POD_NAMES,
    answering,
    events,
    sshd_at_each_site,
    vendor_and_customers,
)

pytestmark = MARKS
CLIENTS = pathlib.Path(__file__).with_name("clients")
WITH_LOCALHOST = ["--only", "*,localhost"]
# Each changes the vendor's machine.
SYSTEMS = {
    "ordinary": "true",
    "a TTL of 255": "echo 255 | tee /proc/sys/net/ipv4/ip_default_ttl /proc/sys/net/ipv6/conf/lo/hop_limit",
    "conntrack": "for t in iptables ip6tables; do $t -A INPUT -i lo -m conntrack --ctstate INVALID -j DROP || exit; done",
    "no simultaneous open": "iptables -A INPUT -i lo -p tcp --syn -s 127.64.0.0/12 -j DROP",
}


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
            """, endpoint=name, flags=WITH_LOCALHOST)
        assert printed == [name] * 7 + [name[:4]] and not log
        hosts = ["one.corp", "10.2.0.13", "localhost", "localhost", "localhost", "two.corp", "[fd00::11]", "three.corp"]
        assert networks.targets(name) == [f"{host}:7000" for host in hosts]


def test_a_member_that_is_down_or_not_allowed_fails_the_connect_with_one_message(networks):
    printed, log = networks.python("""
        for _ in range(3):
            for target in (("one.corp", 7001), ("gone.corp", 7000), ("example.com", 7000)):
                print(outcome(lambda: socket.create_connection(target)))
        print(ask("one.corp"))
        """)
    assert printed == ["ECONNRESET"] * 9 + ["acme"]
    assert [line["target"] for line in log] == ["one.corp:7001", "gone.corp:7000", "example.com:7000"]
    hint = log[2]["hint"]
    assert "allow" in log[2]["error"] and hint.index("--except") < hint.index("--only") < hint.index("agent")


@pytest.mark.parametrize("system", SYSTEMS)
def test_a_connect_returns_at_once_and_ends_with_its_dial(networks, system):
    require("iptables")
    run("sh", "-c", SYSTEMS[system])
    members = [silent_member(networks, port) for port in (7001, 7002)]
    job = networks.start_job(*networks.program("""
        socks = [socket.socket() for _ in range(2)]
        for sock, port in zip(socks, (7001, 7002)):
            sock.setblocking(False)
            print(outcome(lambda: sock.connect(("one.corp", port))))
        print(ask("fd00::11"), outcome(lambda: socket.create_connection(("fd00::11", 7001))))
        print(len(select.select([], socks, [], 0)[1]), "waiting")
        for sock in socks:
            sock.setblocking(True)
            print(outcome(lambda: sock.sendall(b"hello")))
        """))
    eventually(lambda: "waiting" in job.out, 30)
    members[0].close()
    pass_packets(members[1])
    assert job.wait(30) == 0, job.log
    failure = "ECONNREFUSED" if system == "no simultaneous open" else "ECONNRESET"
    assert job.out.split() == ["EINPROGRESS"] * 2 + ["acme", failure, "0", "waiting", failure, "None"]
    assert members[1].accept()[0].makefile().read() == "hello"


@timed(0.4)
def test_an_event_loop_opens_a_pool_of_100_at_once(networks, limit):
    """The server is 50 ms away. With -rP, it prints the seconds."""
    listener = networks.place.within(0, lambda: socket.create_server(("10.2.0.11", 7001), backlog=128))
    with listener, DistantLink(networks.node.proxy, round_trip=0.05) as link:
        printed, _ = networks.python("""
            import asyncio
            async def main():
                start = time.monotonic()
                pool = await asyncio.gather(*(asyncio.open_connection("10.2.0.11", 7001) for _ in range(100)))
                print(time.monotonic() - start, len(pool))
            asyncio.run(main())
            """, env={"PIKO_CONNECT_URL": f"http://{link.addr}"}, flags=["--grace-period", "1s"])
    print(printed)
    assert printed[1] == "100" and len(networks.targets()) == 100 and float(printed[0]) < limit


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
        assert (job.wait(30), int(job.out)) == (0, errno.ECONNRESET)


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
def test_a_member_that_responds_late_gets_one_connection_with_all_bytes(networks, interval):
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
    assert printed == ["own", "own", "own", "acme", "ECONNREFUSED", "ECONNRESET", "acme", "ECONNRESET"]
    assert (log[-1]["msg"], log[-1]["target"]) == ("excepted target not reached", "gone.internal:7000")


@pytest.mark.parametrize("flags", [[], WITH_LOCALHOST], ids=["default", "localhost is the customer's"])
def test_a_server_that_the_command_starts_is_local(networks, flags):
    networks.store("acme", "127.0.0.1", 7002)
    printed, log = networks.python("""
        print(ask("localhost", 7002))
        for host, port in (("127.0.0.1", 7002), ("::", 0)):
            server = socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
            client = socket.create_connection(("localhost", server.getsockname()[1]))
            server.settimeout(10)
            server.accept()[0].sendall(b"own")
            print(client.recv(9).decode())
        """, flags=flags)
    assert printed == ["acme" if flags else "ECONNREFUSED", "own", "own"] and not log


def test_other_ports_of_localhost_are_refused_until_the_user_names_a_side(networks):
    networks.store("acme", "127.0.0.1", 7002)
    with Service(answering("own"), raw=True, port=7002):
        for port in (7002, 7003):
            printed, log = networks.python(f'print(ask("localhost", {port}), ask("127.0.0.1", {port}))')
            [hint] = [line["hint"] for line in log]
            assert printed == ["ECONNREFUSED"] * 2 and "--except localhost" in hint and "--only '*,localhost'" in hint
        code = 'print(ask("localhost", 7002), ask("one.corp"))'
        assert networks.python(code, flags=["--except", "localhost"])[0] == ["own", "acme"]
    assert networks.targets() == ["one.corp:7000"]


def test_a_split_tunnel_leaves_other_names_addresses_and_udp_on_this_network(networks):
    networks.resolver.write_text(networks.resolver.read_text() + "search lan\noptions ndots:3\n")
    packets = networks.stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
    packets.bind(("10.2.0.13", 7002))
    with Service(answering("own"), raw=True, host="0.0.0.0", port=7002):
        printed, log = networks.python(r"""
            print(ask("one.corp"), ask("10.2.0.12"), ask("wiki.own", 7002), ask("10.2.0.13", 7002), ask("localhost", 7002))
            print(socket.gethostbyname("wiki.own"), isinstance(outcome(lambda: socket.gethostbyname("gone.example")), str))
            socket.getfqdn("10.2.0.12"), socket.getfqdn("10.2.0.13")
            sock = socket.socket(type=socket.SOCK_DGRAM)
            sock.sendto(b"udp", ("10.2.0.13", 7002))
            for name in (b"\4_srv\4wiki\3own", b"\4_srv\3one\4corp", b"\4_srv\3two\4corp"):
                sock.sendto(b"\0\7\1\0\0\1\0\0\0\0\0\0" + name + b"\0\0\41\0\1", (open("/etc/resolv.conf").read().split()[1], 53))
                sock.recv(512)
            """, flags=["--only", "*.corp,10.2.0.12"])
    assert printed == ["acme", "acme", "own", "own", "own", "127.0.0.1", "True"] and packets.recv(9) == b"udp"
    assert "_srv.wiki.own" in networks.queries and not [name for name in networks.queries if "corp" in name]
    assert {name for name in networks.queries if name.endswith(".arpa")} == {"13.0.2.10.in-addr.arpa"}
    assert [(line["msg"], line["name"]) for line in log] == [("SRV records are not resolved", "_srv.one.corp")]


def test_an_error_in_a_list_of_hosts_quotes_the_entry(networks):
    for flag in ("--only", "--except"):
        log = networks.job("true", flags=[flag, "db.corp,10.2.0.7/8,mq.corp"], status=1).log
        assert "10.2.0.7/8" in log and "mq.corp" not in log


def test_udp_for_the_customer_fails_and_does_not_reach_this_network(networks):
    own = networks.stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
    own.bind(("0.0.0.0", 7002))
    printed, log = networks.python("""
        target, sock = ("10.2.0.13", 7002), socket.socket(type=socket.SOCK_DGRAM)
        print(outcome(lambda: sock.sendto(b"wrong", target)), outcome(lambda: sock.sendmsg([b"wrong"], [], 0, target)))
        sock.connect(target), sock.send(b"wrong")
        print(outcome(lambda: sock.recv(9)))
        # To sort its results, glibc connects a UDP socket to each.
        print(*{"%s:%d" % result[4] for result in socket.getaddrinfo(*target)})
        for host in ("127.0.0.1", "10.2.0.12"):
            sock.sendto(host.encode(), (host, 7002))
        """, flags=["--except", "10.2.0.12"])
    assert printed == ["EACCES", "EACCES", "ECONNREFUSED", "10.2.0.13:7002"]
    assert [own.recv(99), own.recv(99)] == [b"127.0.0.1", b"10.2.0.12"]
    assert messages(log) == ["refused UDP for a tunneled target"]


def test_other_ways_to_open_a_connection_fail(networks):
    printed, _ = networks.python("""
        target = ("10.2.0.13", 7000)
        print(outcome(lambda: socket.socket().sendto(b"x", socket.MSG_FASTOPEN, target)))
        print(outcome(lambda: socket.socket().sendmsg([b"x"], [], socket.MSG_FASTOPEN, target)))
        print(outcome(lambda: socket.socket().setsockopt(socket.IPPROTO_TCP, 30, 1)))
        print(*(outcome(lambda: socket.socket(proto=number)) for number in (socket.IPPROTO_MPTCP, socket.IPPROTO_SCTP)))
        print(libc.syscall(425, 1, ctypes.create_string_buffer(120)), errno.errorcode[ctypes.get_errno()])
        """)
    assert printed == ["ENOTSUP", "ENOTSUP", "ENOPROTOOPT", "EPROTONOSUPPORT", "EPROTONOSUPPORT", "-1", "ENOSYS"]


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


@pytest.mark.parametrize("system", ["ordinary", "no simultaneous open"])
def test_no_other_socket_gets_the_session_of_a_child_that_was_killed_in_connect(networks, system):
    require("iptables")
    run("sh", "-c", SYSTEMS[system])
    member = silent_member(networks)
    member.settimeout(30)
    job = networks.start_job(*networks.program("""
        child = subprocess.Popen(["bash", "-c", ": > /dev/tcp/10.2.0.11/7001"])
        while not (rows := [row for row in map(str.split, open("/proc/net/tcp")) if row[3] == "02" and row[2][6:8] == "7F"]):
            time.sleep(0.01)
        child.kill(), child.wait()
        print(*(f"{socket.inet_ntoa(bytes.fromhex(end[:8])[::-1])} {int(end[9:], 16)}" for end in rows[0][1:3]))
        while not os.path.exists("go"):
            time.sleep(0.01)
        """))
    source, source_port, host, port = eventually(lambda: job.out.endswith("\n") and job.out.split())
    with socket.socket() as other:
        other.bind((source, int(source_port)))
        other.setblocking(False)
        other.connect_ex((host, int(port)))
        pass_packets(member)
        with member.accept()[0] as session, contextlib.suppress(ConnectionResetError):
            with contextlib.suppress(OSError):
                other.send(b"other")
            session.settimeout(30)
            assert session.recv(9) == b""
    (networks.home / "go").touch()
    assert job.wait() == 0


def test_the_address_of_a_peer_leads_to_its_own_host_and_one_of_another_run_to_none(networks):
    networks.store("acme", "10.2.0.11", 7001, answering("7001"))
    printed, _ = networks.python("""
        first, second = (socket.create_connection(("one.corp", port)).getpeername() for port in (7000, 7001))
        print(ask(*first), ask(*second), ask(first[0], 7001), ask(second[0], 7000), first[0] != second[0])
        print(socket.gethostbyname("one.corp"), *first)
        """)
    assert printed[:5] == ["acme", "7001", "7001", "acme", "True"]
    answer, host, port = printed[5:]
    printed, log = networks.python(f'print(ask("two.corp"), ask("{answer}"), ask("{host}", {port}))')
    assert printed == ["acme", "ECONNREFUSED", "ECONNREFUSED"]
    assert messages(log) == ["refused a stand-in address of unknown meaning"]


def test_the_bytes_of_a_client_that_closes_at_once_arrive_also_across_a_stop(networks):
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
    job = networks.start_job(networks.compile("send", "gcc", source), prefix=["taskset", "-c", processor])
    while job.running:
        for number in (signal.SIGSTOP, signal.SIGCONT):
            job.child.send_signal(number)
            time.sleep(0.02)
    assert job.wait() == 0, job.log
    eventually(lambda: received == [b"job"] * 50)
    assert not events(job)


def test_a_repeated_connect_opens_one_session_and_the_socket_stays_the_same(networks):
    printed, _ = networks.python("""
        sock, poll = socket.socket(), select.epoll()
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 77)
        poll.register(sock, select.EPOLLIN)
        sock.setblocking(False)
        for _ in range(3):
            print(errno.errorcode.get(sock.connect_ex(("one.corp", 7000)), 0))
            select.select([], [sock], [])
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


@pytest.mark.timeout(400)
def test_closed_connections_of_a_command_keep_no_memory(networks):
    printed, _ = networks.python("""
        for count in (200, 1000):
            assert all(ask("one.corp") == "acme" for _ in range(count))
            print(open(f"/proc/{os.getppid()}/status").read().split("RssAnon:")[1].split()[0])
        """, timeout=360)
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


@pytest.mark.parametrize("send", ["sendto", "sendmsg"])
def test_a_resolver_may_use_sendmsg_and_recvmsg(networks, send):
    printed, _ = networks.python(rf"""
        server, sock = (open("/etc/resolv.conf").read().split()[1], 53), socket.socket(type=socket.SOCK_DGRAM)
        query = b"\0\7\1\0\0\1\0\0\0\0\0\0\3one\4corp\0\0\1\0\1"
        sock.sendto(query, server) if "{send}" == "sendto" else sock.sendmsg([query], [], 0, server)
        answer, _, _, sender = sock.recvmsg(512)
        print(sender == server, ask(socket.inet_ntoa(answer[-4:])))
        """)
    assert printed == ["True", "acme"] and not networks.queries


def test_a_query_fails_while_the_forward_has_no_descriptor(networks):
    printed, _ = networks.python(r"""
        import resource
        server, sock = (open("/etc/resolv.conf").read().split()[1], 53), socket.socket(type=socket.SOCK_DGRAM)
        limits = resource.prlimit(os.getppid(), resource.RLIMIT_NOFILE)
        query = b"\0\7\1\0\0\1\0\0\0\0\0\0\3one\4corp\0\0\1\0\1"
        resource.prlimit(os.getppid(), resource.RLIMIT_NOFILE, (3, limits[1]))
        print(outcome(lambda: sock.sendto(query, server)), outcome(lambda: sock.sendmsg([query], [], 0, server)))
        resource.prlimit(os.getppid(), resource.RLIMIT_NOFILE, limits)
        """)
    assert printed == ["EMFILE"] * 2 and not networks.queries


def test_names_resolve_on_a_machine_that_has_only_ipv6(networks):
    # The routes keep the node's address reachable, although no interface has it.
    for address, device in [*((address, "lo") for address in MEMBERS.values()), (f"{networks.place.HUB}/24", "front")]:
        run("ip", "address", "del", address if "/" in address else f"{address}/32", "dev", device)
    run("ip", "route", "add", "local", networks.place.HUB, "dev", "lo", "src", "127.0.0.1")
    run("ip", "route", "add", "10.77.0.0/24", "dev", "front")
    printed, _ = networks.python("""
        [(family, kind, _, _, address)] = socket.getaddrinfo("one.corp", 7000, type=socket.SOCK_STREAM, flags=socket.AI_ADDRCONFIG)
        sock = socket.socket(family, kind)
        sock.connect(address)
        print(family.name, talk(sock))
        """)
    assert printed == ["AF_INET6", "acme"]


def test_an_address_with_several_meanings_in_the_hosts_file_fails_with_its_cure(networks):
    networks.hosts.write_text("127.0.0.1 localhost three.corp\n10.2.0.13 one.corp one\n")
    program = networks.program("print(*map(ask, sys.argv[1:]))")
    job = networks.job(*program, "three.corp", "localhost", "10.2.0.13", flags=["--except", "localhost"])
    first, second = (line["hint"] for line in events(job))
    assert job.out.split() == ["ECONNREFUSED"] * 3 and "three.corp from /etc/hosts, or add --except localhost,three.corp " in first and "--only '*,one.corp'" in second
    assert networks.job(*program, "one.corp", flags=["--only", "*,one.corp"]).out == "acme\n"
    assert networks.targets() == ["one.corp:7000"]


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


def test_a_unix_socket_is_refused_under_another_forward_but_not_for_a_shared_interpreter(networks):
    listen = "server = socket.create_server(sys.argv[1], family=socket.AF_UNIX); print('ready'); time.sleep(600)"
    other = networks.start_job(*networks.program(listen), "other")
    outside = subprocess.Popen([*AS_NOBODY, *networks.program(listen), "outside"], cwd=networks.home, stdout=subprocess.PIPE)
    networks.stack.enter_context(outside)
    networks.stack.callback(outside.kill)
    assert eventually(lambda: other.out) and outside.stdout.readline()

    printed, log = networks.python("""
        own = socket.create_server("own", family=socket.AF_UNIX)
        print(*(outcome(lambda: socket.socket(socket.AF_UNIX).connect(path)) for path in ("other", "outside", "own")))
        """)
    assert printed == ["EACCES", "None", "None"] and messages(log) == ["refused a helper outside the command"]


@pytest.mark.parametrize(("kind", "padding"), [("SOCK_STREAM", 0), ("SOCK_STREAM", 20), ("SOCK_DGRAM", 0)])
def test_an_abstract_socket_is_refused_once_another_forward_has_its_name(networks, kind, padding):
    name = f"\0piko-test-{os.urandom(8).hex()}" + "\0" * padding
    serve = f"""
        connect = lambda: outcome(lambda: socket.socket(socket.AF_UNIX, socket.{kind}).connect({name!r}))
        server = socket.socket(socket.AF_UNIX, socket.{kind}); server.bind({name!r}); outcome(server.listen)"""
    job = networks.start_job(*networks.program(f"""{serve}
        own = connect(), connect(); server.close(); print(*own)
        while not os.path.exists("taken"):
            time.sleep(0.05)
        print(connect())"""))
    eventually(lambda: job.out.endswith("\n"))

    networks.start_job(*networks.program(f"{serve}; connect(); open('taken', 'w'); time.sleep(600)"))
    eventually(lambda: job.out.count("\n") == 2)
    assert job.out.split() == ["None", "None", "EACCES"]


def test_ssh_does_not_use_the_control_master_of_another_network(networks):
    networks.connect("globex")
    ssh = ["ssh", "-F", "none", *sshd_at_each_site(networks), "-oControlMaster=auto", "-oControlPersist=600",
           f"-oControlPath={networks.home}/shared", "root@10.2.0.11", "echo $SITE"]
    first = networks.start_job("sh", "-c", '"$@" && exec sleep 600', "sh", *ssh)
    eventually(lambda: first.out == "acme\n", 30)
    assert networks.job(*ssh, endpoint="globex").out == "globex\n"
    assert (networks.home / "shared").exists()

    (networks.home / "shared").unlink()
    outside = subprocess.Popen([*AS_NOBODY, *ssh[:3], "-N", "-oControlPersist=no", *ssh[3:-1]])
    networks.stack.enter_context(outside)
    networks.stack.callback(outside.kill)
    eventually((networks.home / "shared").exists, 30)
    assert networks.job(*ssh, endpoint="globex").out == "globex\n"

    # As in containers that share a directory: this forward sees no process of the master.
    apart = networks.start(*networks.piko.looped("forward", "network", "globex"), "--", *ssh,
                           user=["unshare", "--pid", "--fork", "--mount-proc", *AS_NOBODY])
    assert apart.wait(60) == 0 and apart.out == "globex\n", apart.log


def test_ssh_uses_the_control_master_of_its_own_command(networks):
    ssh = ["ssh", "-F", "none", *sshd_at_each_site(networks), "-oControlMaster=auto", "-oControlPersist=600",
           f"-oControlPath={networks.home}/own", "root@10.2.0.11"]
    # Several times, because each new master is forking when its first client connects.
    script = 'for _ in 1 2 3 4 5; do "$@" true && "$@" -O check && "$@" -O exit || exit; while [ -e own ]; do sleep 0.1; done; done'
    job = networks.job("sh", "-c", script, "sh", *ssh)
    assert job.log.count("Master running") == 5 and "refused a helper" not in job.log


def test_git_reaches_its_credential_cache_outside_the_command(networks):
    require("git")
    git = ["git", "-c", f"credential.helper=cache --timeout 60 --socket {networks.home}/cache/socket", "credential"]
    site = "protocol=https\nhost=git.corp\n"
    subprocess.run([*AS_NOBODY, *git, "approve"], input=f"{site}username=ann\npassword=sesame\n", text=True, check=True,
                   cwd=networks.home, env={"HOME": str(networks.home), "PATH": os.environ["PATH"]})
    script = f'printf "{site}" | "$@" fill; git credential-cache exit --socket {networks.home}/cache/socket'
    assert "password=sesame" in networks.job("sh", "-c", script, "sh", *git).out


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
        print(ask("10.2.0.13"), outcome(lambda: socket.socket(type=socket.SOCK_DGRAM)))
        one, other = socket.socketpair()
        print(one.sendmsg([b"local"]), other.recvmsg(9)[0].decode())
        """)
    assert printed == ["EACCES", "EACCES", "5", "local"]
    assert messages(log) == ["refused the connections of a process that cannot be inspected"]


@pytest.mark.long
def test_sudo_inside_the_command_gets_a_message_with_its_cure(networks):
    require("sudo")
    [line] = events(networks.job("sh", "-c", "sudo -n true 2> /dev/null", status=1))
    assert "sudo piko" in line["hint"]


def test_a_child_that_drops_root_in_a_container_gets_a_message_with_its_cure(networks):
    code = "os.setuid(65534); print(outcome(lambda: socket.socket().connect(('10.2.0.11', 7000))))"
    printed, [line] = networks.python(code, user=["setpriv", "--bounding-set=-sys_ptrace", "--pdeathsig=keep"])
    assert printed == ["EACCES"] and "CAP_SYS_PTRACE" in line["hint"]


def test_signals_the_exit_status_and_the_arguments_are_the_commands(networks):
    assert networks.job("sh", "-c", 'echo "{port}$PGHOST $PIKO_ENDPOINT"; exit 7', status=7).out == "{port} acme\n"
    assert "command not found" in networks.job("no-such-program", status=127).log
    job = networks.start_job("sh", "-c", "echo started; exec sleep 60", flags=["--log.level", "debug"])
    eventually(lambda: job.out)
    job.signal(signal.SIGTERM)
    assert job.wait() == 128 + signal.SIGTERM
    job.check_nothing_left()


def test_a_refused_connect_does_not_change_the_exit_status(networks):
    assert networks.python('print(ask("updates.example", 443))')[0] == ["ECONNRESET"]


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
    assert printed == ["ECONNRESET", "acme", "ECONNRESET", "ECONNRESET", "acme"]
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
    assert medians["network"]["dial_ms"] < medians["to"]["dial_ms"] + 2
    assert medians["network"]["mb_per_s"] > 0.9 * medians["to"]["mb_per_s"]
