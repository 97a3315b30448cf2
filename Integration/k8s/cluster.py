# SPDX-License-Identifier: MIT
# Kubernetes with three workers that have no zone label, CoreDNS with the cache that kubeadm configures, and Traefik.
# The machine `control` is also the router, and has no route to the host. Users, agents and clients are on `outside`.
#   outside 192.168.77.2 -- control 10.77.0.1 -- worker-N 10.77.N.2, with the pods 10.244.N.0/24
# Load balancers have addresses in 198.51.100.0/24, which leads to worker-1.

import contextlib
import http.client
import json
import os
import pathlib
import secrets
import shutil
import ssl

from harness.certificates import Authority, openssl
from harness.needs import extend_path, require
from harness.piko import ROOT, binary
from harness.real import postgres_tools
from harness.usage import eventually

from . import images
from .machines import Machine
from .traffic import PROGRAMS

TOOLS = ROOT / ".venv/kubernetes"
CONTROL = "10.77.0.1"
OUTSIDE = "192.168.77.2"
# All names below example.com resolve to Traefik, except those below direct.example.com.
INGRESS, DIRECT = "198.51.100.10", "198.51.100.11"
DOMAINS = ["piko.example.com", "old.example.com", "direct.example.com"]
COREFILE = """\
.:53 {
    bind %(control)s
    template IN A direct.example.com {
        answer "{{ .Name }} 60 IN A %(direct)s"
    }
    template IN A example.com {
        answer "{{ .Name }} 60 IN A %(ingress)s"
    }
    template IN AAAA example.com
    kubernetes cluster.local {
        kubeconfig %(kubeconfig)s
        ttl 30
    }
    cache 30
}
"""
CONTAINERD = """\
version = 2
[plugins."io.containerd.internal.v1.opt"]
path = "/var/lib/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "%(pause)s"
restrict_oom_score_adj = true
disable_apparmor = true
disable_hugetlb_controller = true
cni = {bin_dir = "%(plugins)s", conf_dir = "%(networks)s"}
"""
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
    "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock", "volumePluginDir": "/var/lib/plugins",
    "clusterDNS": [CONTROL], "clusterDomain": "cluster.local",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    # Pods get a changed Secret within 10 to 15 s instead of 60 to 90, still each at another moment.
    "syncFrequency": "10s",
    # The kubelet does not own the host: it may not raise limits, and the host's disk is none of its business.
    "failSwapOn": False, "failCgroupV1": False, "oomScoreAdj": 0, "maxOpenFiles": 10000,
    "featureGates": {"KubeletInUserNamespace": True}, "localStorageCapacityIsolation": False,
    "evictionHard": {"memory.available": "0%"}, "imageGCHighThresholdPercent": 100,
}


def is_ready(item):
    """Whether a pod or a node is ready, and not being deleted."""
    conditions = {condition["type"]: condition["status"] for condition in item["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in item["metadata"]


class Cluster:
    def __init__(self, directory):
        self.directory = directory
        self.home = directory / "home"
        self.roots = directory / "authority.pem"
        folders = [directory / "bin", TOOLS / "bin", TOOLS / "debian/usr/bin", ROOT / ".venv/traefik/bin", postgres_tools()]
        self.path = ":".join([*map(str, folders), os.environ["PATH"], "/usr/sbin"])
        env = {"PATH": self.path, "HOME": self.home, "SSL_CERT_FILE": self.roots, "CURL_CA_BUNDLE": self.roots}
        self.control, self.outside = Machine("control", directory, env), Machine("outside", directory, env)
        self.workers = [Machine(f"worker-{number}", directory, env, has_kubelet=True) for number in (1, 2, 3)]

    # Using it

    def kubectl(self, *words, **options):
        return self.outside.run("kubectl", *words, **options)

    def apply(self, *items):
        self.kubectl("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))

    def fetch(self, address, path, token=None, host=None):
        """Status and body of a GET from the outside machine. With `host`, over TLS."""

        def get():
            with contextlib.closing(http.client.HTTPConnection(address, timeout=10)) as connection:
                headers = {"Authorization": f"Bearer {token}"} if token else {}
                if host:
                    connection.connect()
                    context = ssl.create_default_context(cafile=self.roots)
                    connection.sock = context.wrap_socket(connection.sock, server_hostname=host)
                    headers["Host"] = host
                connection.request("GET", path, headers=headers)
                response = connection.getresponse()
                return response.status, response.read().decode()

        return self.outside.within(get)

    def get(self, path):
        """An object of the API. It costs far less than kubectl, which matters in a loop."""
        status, body = self.fetch(f"{CONTROL}:6443", path, (self.directory / "token").read_text(), CONTROL)
        if status != 200:
            raise ConnectionError(f"{path}: {status} {body}")
        return json.loads(body)

    def pods(self, namespace, selector=""):
        return self.get(f"/api/v1/namespaces/{namespace}/pods?labelSelector={selector}")["items"]

    def wait_for_route(self, host, path, status, token=None):
        """Waits until each pod of Traefik responds with `status`.

        A pod applies changes at most every 2 s, at its own moments. It responds with 404 until it knows a ready backend.
        """

        def responds(pod):
            with contextlib.suppress(ssl.SSLCertVerificationError):  # the certificate comes with the route
                return self.fetch(f"{pod['status']['podIP']}:8443", path, token, host)[0] == status

        eventually(lambda: all(map(responds, self.pods("traefik"))), 30, f"{status} for {host}{path} from each Traefik")

    def assign_address(self, namespace, service, address):
        """Does what a cloud does for a Service of the type LoadBalancer."""
        status = json.dumps({"status": {"loadBalancer": {"ingress": [{"ip": address}]}}})
        self.kubectl("-n", namespace, "patch", "service", service, "--subresource=status", "-p", status)

    # Starting and stopping it

    def up(self, is_kept=False):
        extend_path()
        require("namespaces", "cgroups-v1", "gateway-api", "helm", str(TOOLS / "bin/kubelet"))
        definitions = sorted(pathlib.Path(os.environ.get("PIKO_GATEWAY_API", "")).resolve().glob("gateway.*.yaml"))
        assert definitions, "PIKO_GATEWAY_API: expected the folder config/crd/standard of kubernetes-sigs/gateway-api 1.5"
        (self.home / ".kube").mkdir(parents=True)
        (self.directory / "bin").mkdir()
        (self.directory / "bin/piko").symlink_to(os.path.abspath(binary()))
        (self.directory / "bin/helm").symlink_to(shutil.which("helm"))

        self.connect_machines(is_kept)
        kubeconfig = self.start_api_server()
        for number, worker in enumerate(self.workers, 1):
            self.start_containerd(worker, number)
        for worker in self.workers:
            worker.run("ctr", "--connect-timeout=60s", "version")
        images.load_all(self.directory, self.workers, self.roots, self.path)
        eventually(self.has_api, 180, f"the API server starts; see {self.control.folder}")

        self.start_controllers(kubeconfig)
        for number, worker in enumerate(self.workers, 1):
            self.start_kubelet(worker, number, kubeconfig)
        self.start_services()
        self.install_addons(definitions)

    def down(self):
        for machine in (self.outside, *self.workers, self.control):
            machine.halt()
        # The logs stay.
        for folder in (self.control.folder / "etcd", *(worker.folder / "lib" for worker in self.workers)):
            shutil.rmtree(folder, ignore_errors=True)

    def write(self, path, content):
        file = self.directory / path
        file.parent.mkdir(exist_ok=True)
        file.write_text(content if isinstance(content, str) else json.dumps(content))
        return file

    def connect_machines(self, is_kept):
        resolver = self.write("resolv.conf", f"nameserver {CONTROL}\n")
        self.control.boot(resolver, is_kept)
        self.control.configure_network(f"address add {CONTROL}/32 dev lo")
        networks = {worker: f"10.77.{number}" for number, worker in enumerate(self.workers, 1)}
        for machine, net in {**networks, self.outside: OUTSIDE.rpartition(".")[0]}.items():
            machine.boot(resolver, is_kept)
            link = machine.name
            self.control.configure_network(
                f"link add {link} type veth peer name eth0 netns {machine.pid}",
                f"address add {net}.1/24 dev {link}", f"link set {link} up")
            machine.configure_network(
                f"address add {net}.2/24 dev eth0", "link set eth0 up", f"route add default via {net}.1")
        routes = [f"route add 10.244.{number}.0/24 via 10.77.{number}.2" for number in (1, 2, 3)]
        self.control.configure_network(*routes, "route add 198.51.100.0/24 via 10.77.1.2")

    def start_api_server(self):
        """Returns the kubeconfig of the components. Users have a copy, in which they may change the namespace."""
        authority = Authority(self.directory)
        api = authority.identity(f"IP:{CONTROL},IP:10.96.0.1")
        web = authority.identity(",".join(f"DNS:{name},DNS:*.{name}" for name in DOMAINS))
        shutil.copy(web.cert, self.home / "cert.pem")
        shutil.copy(web.key, self.home / "key.pem")
        accounts = self.directory / "accounts.key"
        openssl("genrsa", "-out", accounts, "2048")

        token = secrets.token_hex(16)
        self.write("token", token)
        server = {"server": f"https://{CONTROL}:6443", "certificate-authority": str(self.roots)}
        config = {
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": server}], "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        }
        self.write("home/.kube/config", config).chmod(0o600)

        self.control.start("etcd", "etcd", f"--data-dir={self.control.folder}/etcd", "--unsafe-no-fsync")
        self.control.start(
            "api", "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", f"--advertise-address={CONTROL}",
            f"--tls-cert-file={api.cert}", f"--tls-private-key-file={api.key}", "--authorization-mode=RBAC",
            f"--token-auth-file={self.write('users.csv', f'{token},admin,admin,system:masters')}",
            f"--service-account-key-file={accounts}", f"--service-account-signing-key-file={accounts}",
            "--service-account-issuer=https://kubernetes.default.svc.cluster.local", "--service-cluster-ip-range=10.96.0.0/16",
            "--kubelet-preferred-address-types=InternalIP")
        return self.write("kubeconfig", config)

    def has_api(self):
        with contextlib.suppress(OSError):
            return self.get("/api/v1/namespaces/default/services/kubernetes")

    def start_controllers(self, kubeconfig):
        common = f"--kubeconfig={kubeconfig}", "--leader-elect=false", "--secure-port=0"
        self.control.start("scheduler", "kube-scheduler", *common)
        self.control.start(
            "controllers", "kube-controller-manager", *common, f"--root-ca-file={self.roots}",
            f"--service-account-private-key-file={self.directory}/accounts.key", "--flex-volume-plugin-dir=/run/flex")
        places = {"control": CONTROL, "direct": DIRECT, "ingress": INGRESS, "kubeconfig": kubeconfig}
        self.control.start("dns", "coredns", "-conf", self.write("Corefile", COREFILE % places))

    def start_containerd(self, worker, number):
        addresses = {"type": "host-local", "subnet": f"10.244.{number}.0/24", "routes": [{"dst": "0.0.0.0/0"}]}
        network = {"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": addresses}]}
        networks = self.write(f"{worker.name}/cni/pods.conflist", network).parent
        places = {"pause": images.PAUSE, "plugins": TOOLS / "debian/usr/lib/cni", "networks": networks}
        config = self.write(f"{worker.name}/containerd.toml", CONTAINERD % places)
        worker.start("containerd", "containerd", "--config", config, "--log-level=warn")

    def start_kubelet(self, worker, number, kubeconfig):
        config = self.write(f"{worker.name}/kubelet.json", KUBELET)
        worker.start("kubelet", "kubelet", f"--kubeconfig={kubeconfig}", f"--config={config}", f"--node-ip=10.77.{number}.2")
        # With 0, kube-proxy leaves the host's conntrack settings as they are.
        unchanged = ["conntrack-max-per-core", "conntrack-tcp-timeout-established", "conntrack-tcp-timeout-close-wait"]
        worker.start(
            "proxy", "kube-proxy", f"--kubeconfig={kubeconfig}", "--cluster-cidr=10.244.0.0/16", "--oom-score-adj=0",
            *(f"--{name}=0" for name in unchanged))

    def start_services(self):
        """What the agents outside expose: a web service on port 3000, gRPC on port 3001, and PostgreSQL."""
        self.outside.start("service", *PROGRAMS, "service")
        self.outside.run("install", "-d", "-o", "postgres", "/run/database")
        script = "initdb --no-sync --auth=trust /run/database && exec postgres -D /run/database -k /run/database"
        user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "env", "-C", "/"]
        self.outside.start("database", *user, "sh", "-c", script)

    def install_addons(self, definitions):
        self.kubectl("create", "-f", "-", stdin="\n---\n".join(file.read_text() for file in definitions))
        self.kubectl("wait", "--for=condition=Established", "customresourcedefinitions", "--all", "--timeout=90s")
        self.kubectl("apply", "-f", pathlib.Path(__file__).with_name("addons.yaml"))
        self.apply(*(self.volume(worker, number) for worker in self.workers for number in range(12)))
        self.assign_address("traefik", "traefik", INGRESS)
        self.kubectl("-n", "traefik", "rollout", "status", "deployment/traefik", "--timeout=180s")
        self.kubectl("wait", "--for=condition=Ready", *(f"node/{worker.name}" for worker in self.workers), "--timeout=90s")

    def volume(self, worker, number):
        """A folder on one machine, as k3s provides it."""
        (worker.folder / f"lib/volumes/{number}").mkdir(parents=True)
        place = {"key": "kubernetes.io/hostname", "operator": "In", "values": [worker.name]}
        return {
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": f"{worker.name}-{number}"},
            "spec": {
                "storageClassName": "local", "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
                "local": {"path": f"/var/lib/volumes/{number}"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [place]}]}},
            },
        }
