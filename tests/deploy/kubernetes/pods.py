"""Runs rendered manifests as a kubelet would: each pod is a process with its own network namespace and root directory.

Each pod's /etc/hosts stands in for the cluster's DNS. Resource limits and seccomp profiles are not applied.
"""

import base64
import http.client
import os
import shlex
import shutil
import ssl
import subprocess
from pathlib import Path

from chart import Json, run

DOMAIN = "shop.svc.cluster.local"
# The caller's own host stands in for the node.
NODE = "10.0.0.1"


class Pod:
    """A pod of a workload. Its claimed volumes survive a restart; its address does not."""

    def __init__(self, cluster: Cluster, workload: Json, ordinal: int, host: str) -> None:
        self.cluster, self.workload, self.host = cluster, workload, host.split()
        self.name = f"{workload['metadata']['name']}-{ordinal}"
        self.spec = workload["spec"]["template"]["spec"]
        self.labels = workload["spec"]["template"]["metadata"]["labels"] | {"statefulset.kubernetes.io/pod-name": self.name}
        (self.container,) = self.spec["containers"]
        self.home = cluster.home / self.name
        self.root = self.home / "root"
        self.address = ""
        self.started: subprocess.Popen[bytes] | None = None
        self.user = "{runAsUser}:{runAsGroup}".format(**self.spec["securityContext"])
        self.environment = ["PATH=/ringmq:/usr/bin:/bin", "HOME=/home/rocketmq"]
        for source in self.container.get("envFrom", []):
            data = cluster.find("Secret", source["secretRef"]["name"])["data"]
            self.environment += [f"{key}={base64.b64decode(text).decode()}" for key, text in data.items()]
        fields = {"metadata.name": self.name, "status.hostIP": NODE}
        for variable in self.container["env"]:
            value = variable["value"] if "value" in variable else fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            self.environment.append(f"{variable['name']}={value}")
        (self.root / "etc").mkdir(parents=True)
        (self.root / "etc/nsswitch.conf").write_text("hosts: files\n")

    @property
    def process(self) -> subprocess.Popen[bytes]:
        assert self.started, f"{self.name} has no process"
        return self.started

    def volume(self, name: str) -> Path:
        path, group = self.home / name, self.spec["securityContext"]["fsGroup"]
        claims = [claim["metadata"]["name"] for claim in self.workload["spec"].get("volumeClaimTemplates", [])]
        files, mode = {}, 0o644
        if name not in claims:
            shutil.rmtree(path, ignore_errors=True)
            (source,) = [volume for volume in self.spec["volumes"] if volume["name"] == name]
            if "configMap" in source:
                data = self.cluster.find("ConfigMap", source["configMap"]["name"])["data"]
                files = {key: text.encode() for key, text in data.items()}
            elif "persistentVolumeClaim" in source:
                path = self.cluster.home / source["persistentVolumeClaim"]["claimName"]
            elif "secret" in source:
                data = self.cluster.find("Secret", source["secret"]["secretName"])["data"]
                files = {key: base64.b64decode(text) for key, text in data.items()}
                mode = source["secret"]["defaultMode"]
        path.mkdir(exist_ok=True)
        os.chown(path, 0, group)
        path.chmod(0o2775)
        for key, content in files.items():
            (path / key).write_bytes(content)
            (path / key).chmod(mode)
        return path

    def start(self) -> None:
        self.address = next(self.cluster.addresses)
        run(*self.host, "ip", "address", "add", f"{self.address}/24", "dev", "eth0")
        assert self.container["securityContext"]["readOnlyRootFilesystem"]
        image = ["/usr", "/bin", "/lib", "/lib64", "/dev", "/proc", "/sys"]
        mounts = [(self.root, "/", True), (self.cluster.programs, "/ringmq", True)]
        mounts += [(Path(path), path, True) for path in image if Path(path).exists()]
        for mount in self.container["volumeMounts"]:
            mounts.append((self.volume(mount["name"]), mount["mountPath"], mount.get("readOnly", False)))
        script = []
        for source, target, read_only in mounts:
            inside = self.root / target[1:]
            inside.mkdir(parents=True, exist_ok=True)
            script.append(shlex.join(["mount", "--rbind", "-o", "ro" if read_only else "rw", str(source), str(inside)]))
        script.append("exec " + shlex.join(self.as_user(self.container["command"])))
        with (self.home / "log").open("ab") as log:
            command = [*self.host, "unshare", "--mount", "sh", "-ec", "\n".join(script)]
            self.started = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def as_user(self, command: list[str]) -> list[str]:
        return ["chroot", f"--userspec={self.user}", "--groups=", str(self.root),
                "/usr/bin/env", "-i", *self.environment, *command]

    def execute(self, *command: str) -> str:
        """Like kubectl exec."""
        return run("nsenter", f"--target={self.process.pid}", "--mount", "--net", *self.as_user(list(command)))

    def terminate(self) -> None:
        if hook := self.container.get("lifecycle", {}).get("preStop"):
            self.execute(*hook["exec"]["command"])
        self.process.terminate()

    def remove(self) -> int:
        """Waits for the exit within the grace period, and releases the address. The name remains, as in a cache."""
        status = self.process.wait(self.spec["terminationGracePeriodSeconds"])
        run(*self.host, "ip", "address", "flush", "dev", "eth0")
        self.started = None
        return status

    def port(self, target: int | str) -> int:
        """The number of a port that is given by its number or its name."""
        named = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        return target if isinstance(target, int) else named[target]

    def probe(self, kind: str) -> tuple[bool, str]:
        if self.process.poll() is not None:
            raise RuntimeError(f"{self.name} exited with {self.process.returncode}")
        request = self.container[f"{kind}Probe"]["httpGet"]
        port = self.port(request["port"])
        limit = self.container[f"{kind}Probe"]["timeoutSeconds"]
        connection = http.client.HTTPConnection(self.address, port, timeout=limit)
        if request["scheme"] == "HTTPS":
            # The kubelet does not verify certificates.
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            connection = http.client.HTTPSConnection(self.address, port, timeout=limit, context=context)
        try:
            connection.request("GET", request["path"])
            response = connection.getresponse()
            return response.status == 200, response.read().decode()
        except OSError as error:
            return False, str(error)
        finally:
            connection.close()

    def passes(self, kind: str) -> bool:
        passed, text = self.probe(kind)
        assert passed, f"{kind} probe of {self.name}: {text}"
        return True


class Cluster:
    """The pods of a release. `hosts` has a command prefix for the network namespace of each."""

    def __init__(self, objects: list[Json], home: Path, programs: Path, hosts: list[str]) -> None:
        self.objects, self.home, self.programs = objects, home, programs
        self.addresses = (f"10.0.0.{number}" for number in range(20, 250))
        self.names: dict[str, str] = {}
        self.pods: list[Pod] = []
        self.jobs = [Pod(self, workload, 0, hosts.pop()) for workload in objects if workload["kind"] == "Job"]
        for workload in objects:
            if workload["kind"] == "StatefulSet":
                # All pods start at once, and have names before they are ready.
                assert workload["spec"]["podManagementPolicy"] == "Parallel"
                assert self.find("Service", workload["spec"]["serviceName"])["spec"]["publishNotReadyAddresses"]
            if workload["kind"] in ("StatefulSet", "Deployment"):
                self.pods += [Pod(self, workload, one, hosts.pop()) for one in range(workload["spec"]["replicas"])]
        for pod in self.pods + self.jobs:
            run(*pod.host, "ip", "address", "flush", "dev", "eth0")
        self.publish([])

    def find(self, kind: str, name: str) -> Json:
        (found,) = [one for one in self.objects if (one["kind"], one["metadata"]["name"]) == (kind, name)]
        return found

    def publish(self, pods: list[Pod]) -> None:
        """Makes the names of these pods resolve to their current addresses."""
        for pod in pods:
            if service := pod.workload["spec"].get("serviceName"):
                self.names[f"{pod.name}.{service}.{DOMAIN}"] = pod.address
        for pod in self.pods + self.jobs:
            (pod.root / "etc/hosts.new").write_text("".join(f"{ip} {name}\n" for name, ip in self.names.items()))
            (pod.root / "etc/hosts.new").replace(pod.root / "etc/hosts")

    def forward_node_ports(self) -> None:
        """Like kube-proxy, for connections from the caller's host. A Service always leads to its first pod."""
        rules = []
        for service in self.objects:
            if service["kind"] == "Service" and service["spec"].get("type") == "NodePort":
                pod = next(pod for pod in self.pods if service["spec"]["selector"].items() <= pod.labels.items())
                rules += [f"ip daddr {NODE} tcp dport {port['nodePort']} dnat to {pod.address}:{pod.port(port['targetPort'])};"
                          for port in service["spec"]["ports"]]
        run("nft", "-f", "-", text=f"""table ip services; flush table ip services
            table ip services {{ chain output {{ type nat hook output priority -100; {" ".join(rules)} }}; }}
            """)

    def kill(self) -> None:
        for pod in self.pods + self.jobs:
            if pod.started:
                pod.process.kill()
                pod.remove()
