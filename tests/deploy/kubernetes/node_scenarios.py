"""What happens to a release on the node. Applications run throughout, and no step may lose an acknowledged message."""

import json
import re
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from types import MethodType

import applications
from applications import TOPIC, Application
from chart import Json, refused, run, until
from node import LIMIT_S, NODE, TAGS, create
from release import BROKERS, Release

ASSIGNED_ID = 1000680000


def assign_users() -> None:
    """Like OpenShift, gives a user, the root group and an fsGroup to each pod that names no user."""
    ids = {"runAsUser": ASSIGNED_ID, "runAsGroup": 0, "fsGroup": ASSIGNED_ID}
    patches = [f'JSONPatch{{op: "add", path: "/spec/securityContext/{key}", value: {value}}}' for key, value in ids.items()]
    head = {"apiVersion": "admissionregistration.k8s.io/v1beta1", "metadata": {"name": "users"}}
    create(head | {"kind": "MutatingAdmissionPolicy", "spec": {
        "matchConstraints": {"resourceRules": [
            {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}]},
        "matchConditions": [{"name": "no-user", "expression": "!has(object.spec.securityContext.runAsUser)"}],
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": f"[{', '.join(patches)}]"}}],
        "reinvocationPolicy": "Never",
    }}, head | {"kind": "MutatingAdmissionPolicyBinding", "spec": {"policyName": "users"}})
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "pod"},
           "spec": {"securityContext": {}, "containers": [{"name": "pod", "image": "none"}]}}
    until("users are assigned", lambda: str(ASSIGNED_ID) in run(
        "kubectl", "create", "--dry-run=server", "-o", "json", "-f", "-", text=json.dumps(pod)))


def platform_user(release: Release) -> None:
    """The smallest release, with TLS and without io_uring. Its volumes then pass to another user."""
    def admin(line: str) -> str:
        return until(line, lambda: release.shell(BROKERS[0], f"sh /etc/ringmq/config/mqadmin.sh {line} --timeout 30"))

    assign_users()
    release.install("--set=userId=platform,tls.enabled=true,external.enabled=false,nameServer.replicas=1",
                    "--set=broker.replicas=1,broker.shutdownWaitSeconds=0,broker.seccompProfile=threads.json",
                    "--set=readyDelaySeconds=0")
    for pod in release.pods():
        assert release.shell(pod, "id -u").strip() == str(ASSIGNED_ID), pod
    assert "refuses io_uring_setup" in release.kubectl("logs", BROKERS[0])
    admin(f"updateTopic -c DefaultCluster -t {TOPIC} -r 1 -w 1")
    assert "SEND_OK" in admin(f"sendMessage -t {TOPIC} -p by-the-platform")
    release.upgrade("--set=userId=4000")
    assert release.shell(BROKERS[0], "id -u").strip() == "4000"
    assert "SEND_OK" in admin(f"sendMessage -t {TOPIC} -p by-number")
    assert re.findall(r"by-[a-z-]+", admin(f"printMsg -t {TOPIC}")) == ["by-the-platform", "by-number"]
    assert not release.restarted(), release.restarted()
    release.helm("uninstall", "mq")


class Scenarios:
    def __init__(self, stack: ExitStack, release: Release, clients: Path) -> None:
        self.stack, self.release, self.clients = stack, release, clients
        self.applications: list[Application] = []

    def steps(self) -> list[MethodType]:
        return [self.install, self.rolling_update, self.changed_config_map, self.seccomp_profile, self.deleted_master,
                self.eviction, self.memory_limit, self.killed_master, self.force_deleted_master]

    def verify(self) -> str:
        self.release.await_health()
        return applications.verify(self.applications)

    def install(self) -> None:
        release = self.release
        release.install()
        release.log_in()
        release.admin(f"updateTopic -c DefaultCluster -t {TOPIC} -r 4 -w 4")
        proxy = release.kubectl("get", "service", "mq-proxy", "-o", "jsonpath={.spec.clusterIP}")
        for kind, name, server in [("java", "inside", ";".join(f"{name}:9876" for name in release.name_servers)),
                                   ("java", "outside", f"{NODE}:30876"), ("grpc", "grpc", f"{proxy}:8081")]:
            release.admin(f"updateSubGroup -c DefaultCluster -g {kind}")
            self.applications.append(Application(self.stack, self.clients, kind, name, server))
            self.applications[-1].await_sends()
        assert not release.restarted(), release.restarted()

    def check_availability(self) -> None:
        """Each workload has enough ready pods. Their names lead to them, and the name servers have the route."""
        hosts = self.release.name_servers + [self.release.host(broker) for broker in BROKERS]
        resolved = {host.partition(".")[0]: resolve(host) for host in hosts}
        ready = {name: pod["status"]["podIP"] for name, pod in self.release.pods().items() if is_ready(pod)}
        for workload, least in [("mq-namesrv", 2), ("mq-broker-a", 1), ("mq-proxy", 1)]:
            assert sum(name.startswith(workload) for name in ready) >= least, f"only {list(ready)} are ready"
        for name, address in ready.items():
            assert resolved.get(name, address) == address, f"{name} is ready at {address}, but DNS has {resolved[name]}"
            if name.startswith("mq-namesrv"):
                command = [self.release.programs / "mqadmin", "topicRoute", "-t", TOPIC, "-n", f"{address}:9876"]
                # One that has stopped since refuses the connection.
                error = subprocess.run(command, capture_output=True, text=True, check=False).stderr
                assert "TOPIC_NOT_EXIST" not in error, f"{name} is ready, but: {error}"

    def upgrade(self, *options: str) -> set[str]:
        """Returns the pods that were replaced."""
        before = self.release.identities()
        with ThreadPoolExecutor() as threads:
            upgrade = threads.submit(self.release.upgrade, *options)
            while not upgrade.done():
                self.check_availability()
                time.sleep(2)
            upgrade.result()
        self.release.await_health()
        assert not self.release.restarted(), self.release.restarted()
        return {name for name, _ in before.items() - self.release.identities().items()}

    def rolling_update(self) -> None:
        pods = set(self.release.pods())
        assert self.upgrade(f"--set=image.tag={TAGS[1]}") == pods

    def setting(self, broker: str, key: str) -> str:
        config = self.release.admin(f"getBrokerConfig -b {self.release.host(broker)}:10911")
        return re.findall(rf"\b{key}\W+(\w+)", config)[0]

    def changed_config_map(self) -> None:
        """A value in the chart replaces a runtime change of the same key, and leaves the others."""
        for key in "fileReservedTime", "transactionCheckInterval":
            self.release.admin(f"updateBrokerConfig -c DefaultCluster -a true -k {key} -v 4000")
        values = "broker.config.fileReservedTime=24,broker.shutdownWaitSeconds=10,broker.seccompProfile=ringmq.json"
        assert self.upgrade(f"--set={values}") == set(BROKERS)
        for broker in BROKERS:
            assert [self.setting(broker, key) for key in ("fileReservedTime", "transactionCheckInterval")] == ["24", "4000"]

    def seccomp_profile(self) -> None:
        for broker in BROKERS:
            assert "I/O path: io_uring" in self.release.kubectl("logs", broker)
            # A probe's connection can close between the listing and readlink.
            state = self.release.shell(broker, "cat /proc/1/status; readlink /proc/1/fd/* || true")
            assert "Seccomp:\t2" in state and "[io_uring]" in state, state

    def deleted_master(self) -> None:
        master = self.release.master()
        self.release.kubectl("delete", "pod", master)
        assert self.release.master() != master

    def eviction(self) -> None:
        """As in a drain, the second broker may leave only when the first is back."""
        def evict(pod: str) -> list[str]:
            body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
            Path("eviction.json").write_text(json.dumps(body))
            return ["kubectl", "create", "--raw", f"/api/v1/namespaces/shop/pods/{pod}/eviction", "-f", "eviction.json"]

        master, before = self.release.master(), self.release.identities()
        (slave,) = set(BROKERS) - {master}
        until("the first eviction", lambda: run(*evict(master)))
        refused("disruption budget", *evict(slave))
        until("the second eviction", lambda: run(*evict(slave)), LIMIT_S)
        assert self.release.identities()[master] != before[master]
        until("a new pod", lambda: self.release.identities().get(slave) not in (None, before[slave]), LIMIT_S)

    def memory_limit(self) -> None:
        """More than the limit passes through each broker's cgroup, to be read again from the disk."""
        self.release.admin("updateTopic -c DefaultCluster -t large -r 4 -w 4")
        # The emulated master can take over 1.2 s to write 1 MiB, and would then give up its role as if its disk had stalled.
        run(str(self.release.programs / "mqbench"), "produce", "--topic=large", "--size=262144", "--quantity=2560",
            "--connections=1", "--cores=1", "--verify", "--quiet")
        self.release.await_health()
        assert not self.release.restarted(), self.release.restarted()
        for broker in BROKERS:
            memory = self.release.shell(broker, "cd /sys/fs/cgroup; cat memory.max memory.events")
            assert memory.startswith(f"{512 << 20}\n") and "oom_kill 0" in memory, memory
            assert "of 512 MiB in shares" in self.release.kubectl("logs", broker)

    def killed_master(self) -> None:
        """Another process exceeds the limit, so the kernel kills the container. It restarts within the same pod."""
        master = self.release.master()
        refused("137", "kubectl", "exec", "-n", "shop", master, "--", "tail", "/dev/zero")
        until("the restart", lambda: self.release.container(master)["restartCount"] == 1, LIMIT_S)
        assert self.release.container(master)["lastState"]["terminated"]["exitCode"] == 137

    def force_deleted_master(self) -> None:
        """The new pod can start on the same volume while the old one still runs."""
        master = self.release.master()
        before = self.release.identities()[master]
        self.release.kubectl("delete", "pod", master, "--force", "--grace-period=0")
        until("a new pod", lambda: self.release.identities().get(master) not in (None, before), LIMIT_S)


def resolve(host: str) -> str | None:
    try:
        return socket.gethostbyname(host)
    except socket.gaierror:
        return None


def is_ready(pod: Json) -> bool:
    conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]
