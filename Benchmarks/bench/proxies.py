# SPDX-License-Identifier: MIT
# Plain proxies in the places of a tunnel's processes (tunnels.py), with TLS between them: two nginx with access logs for
# HTTP, and three HAProxy for a forward.
"""nginx and HAProxy on the paths of the tunnels."""

import pathlib

from .process import free_ports
from .shielded import SHIELD
from .subjects import ACCESS_LOG, HAPROXY, NGINX
from .tunnels import Commands, Layout, Path, Setup

PROXIES = "nginx or HAProxy"


def nginx_commands(at: Layout) -> Commands:
    def hop(port: int, to: int, is_first: bool) -> list[str]:
        name = f"nginx-{port}"
        http = SHIELD.format(cert=at.stage.path("cert.pem"), key=at.stage.path("key.pem"), port=port, to=to,
                             scheme="https" if is_first else "http")
        http = http.replace("proxy_http_version", ACCESS_LOG.format(path=at.stage.path(name)) + " proxy_http_version")
        if is_first:
            http = http.replace(" ssl backlog", " backlog")
        config = at.stage.write(f"{name}.conf", NGINX.format(dir=at.stage.dir, name=name, http=http))
        return ["nginx", "-p", at.stage.dir, "-c", config, "-e", at.stage.path(f"{name}.err")]

    return hop(at.upstream, at.service, is_first=False), hop(at.port, at.upstream, is_first=True), []


def haproxy_commands(at: Layout) -> Commands:
    both = "".join(pathlib.Path(at.stage.path(name)).read_text() for name in ("cert.pem", "key.pem"))
    accepts = f" ssl crt {at.stage.write('both.pem', both)}"
    dials = f" ssl verify required ca-file {at.stage.path('cert.pem')}"
    (last,) = free_ports(1)

    def hop(port: int, accepts: str, to: str) -> list[str]:
        config = at.stage.write(f"haproxy-{port}.cfg", HAPROXY.format(port=f"{port}{accepts}", to=to))
        return ["haproxy", "-db", "-q", "-f", config]

    return (hop(at.upstream, accepts, f"{last}{dials}"), hop(last, accepts, str(at.service)),
            hop(at.port, "", f"{at.upstream}{dials}"))


def proxies(path: Path) -> Setup:
    return Setup(PROXIES, haproxy_commands if path is Path.FORWARD else nginx_commands)
