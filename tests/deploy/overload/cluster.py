"""A name server with a controller, and a replica group whose brokers each have a memory cgroup."""

import asyncio
import json
import os
import ssl
import subprocess
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from cgroup import Cgroup
from connection import DISCONNECTED, HOST, Connection, Failure, Refused
from grpc_client import Grpc
from remoting import GET_REPLICA_INFO, Remoting

NAME_SERVER, CONTROLLER, BROKER_NAME = 9876, 9878, "overloaded"
PATIENCE_SECONDS = 120
# The brokers generate self-signed certificates.
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname, TLS.verify_mode = False, ssl.CERT_NONE


class Cell(NamedTuple):
    memory_mib: int
    cores: int
    transport: str


class Election(NamedTuple):
    master: str
    epoch: int
    in_sync_replicas: int


class Server:
    def __init__(self, home: Path, command: list[str], settings: dict[str, object]) -> None:
        self.home, self.command, self.log = home, command, home / "log"
        self.process: subprocess.Popen[bytes] | None = None
        home.mkdir()
        self.configure([f"{key}={value}" for key, value in settings.items()])

    def configure(self, lines: list[str]) -> None:
        with (self.home / "server.conf").open("a") as file:
            print(*lines, sep="\n", file=file)

    async def start(self) -> None:
        variables = {"PATH": os.environ["PATH"], "HOME": str(self.home)}
        with self.log.open("wb") as log:
            self.process = subprocess.Popen([*self.command, "-c", "server.conf"], cwd=self.home, env=variables,
                                            stdout=log, stderr=log)
        await until(f"the start of {self.home.name}", self._has_booted)

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    def check(self) -> None:
        if self.process and self.process.poll() is not None:
            raise Failure(f"{self.home.name} exited with status {self.process.returncode}")

    async def _has_booted(self) -> bool:
        return b"boot success" in self.log.read_bytes()


class Broker(Server):
    def __init__(self, programs: Path, home: Path, port: int, cell: Cell, cleanup: ExitStack) -> None:
        self.port, self.metrics_port, self.grpc_port = port, port + 2, port + 3
        self.cgroup = Cgroup(home.name, cell.memory_mib << 20, cleanup)
        proxy = ["--enable-proxy", "-pc", "proxy.json"] if cell.transport == "grpc" else []
        super().__init__(home, self.cgroup.wrap([str(programs / "mqbroker"), *proxy]), {
            "brokerName": BROKER_NAME, "brokerIP1": HOST, "listenPort": port, "cores": cell.cores,
            "namesrvAddr": f"{HOST}:{NAME_SERVER}", "mappedFileSizeCommitLog": 64 << 20,
            "enableControllerMode": "true", "controllerAddr": f"{HOST}:{CONTROLLER}",
            "metricsExporterType": "PROM", "metricsPromExporterPort": self.metrics_port,
        })
        (home / "proxy.json").write_text(json.dumps({"grpcServerPort": self.grpc_port, "remotingListenPort": port + 4}))

    def check(self) -> None:
        if self.cgroup.oom_kills():
            raise Failure(f"{self.home.name} was killed for lack of memory")
        super().check()

    async def has_released_ports(self) -> bool:
        return not subprocess.check_output(["ss", "-Hltn", f"sport >= {self.port - 2} and sport <= {self.port + 4}"])


class Cluster:
    def __init__(self, programs: Path, work: Path, cell: Cell, replicas: int, cleanup: ExitStack) -> None:
        self.cell = cell
        name_server = Server(work / "namesrv", [str(programs / "mqnamesrv")], {
            "enableControllerInNamesrv": "true", "controllerDLegerGroup": "controllers",
            "controllerDLegerSelfId": "n0", "controllerDLegerPeers": f"n0-{HOST}:{CONTROLLER}",
        })
        self.brokers = [Broker(programs, work / f"broker-{n}", 10911 + 100 * n, cell, cleanup) for n in range(replicas)]
        self.master = self.brokers[0]
        self.servers = [name_server, *self.brokers]
        for server in self.servers:
            cleanup.callback(server.kill)

    async def start(self) -> None:
        for server in self.servers:
            await server.start()
        await until("a master with a full SyncStateSet", self._find_master)

    async def restart_brokers(self) -> None:
        # io_uring releases the ports of a killed process asynchronously.
        for broker in self.brokers:
            await until("the release of the ports", broker.has_released_ports)
        await asyncio.gather(*(broker.start() for broker in self.brokers))
        await until("a master with a full SyncStateSet", self._find_master)

    async def watch(self) -> None:
        """Fails as soon as a server exits."""
        while True:
            self.check()
            await asyncio.sleep(0.1)

    def check(self) -> None:
        for server in self.servers:
            server.check()

    def connect(self) -> Connection:
        if self.cell.transport == "grpc":
            return Grpc(self.master.grpc_port, BROKER_NAME)
        return Remoting(self.master.port, TLS if self.cell.transport == "tls" else None)

    async def election(self) -> Election:
        # The loads can delay this event loop until the controller closes the new connection as silent.
        return await asyncio.to_thread(lambda: asyncio.run(self._read_election()))

    async def _read_election(self) -> Election:
        async with Remoting(CONTROLLER) as controller:
            fields, body = await controller.call(GET_REPLICA_INFO, brokerName=BROKER_NAME)
        in_sync = json.loads(body)["syncStateSet"]
        return Election(fields.get("masterAddress", ""), int(fields["masterEpoch"]), len(in_sync))

    async def _find_master(self) -> bool:
        election = await self.election()
        for broker in self.brokers:
            if election.master == f"{HOST}:{broker.port}" and election.in_sync_replicas == len(self.brokers):
                self.master = broker
                async with Remoting(broker.port) as connection:
                    await connection.send("probe", 0, [b"probe"])
                return True
        return False


async def until(subject: str, condition: Callable[[], Awaitable[object]]) -> None:
    last_error: Exception | None = None
    try:
        async with asyncio.timeout(PATIENCE_SECONDS):
            while True:
                try:
                    if await condition():
                        return
                except (Refused, *DISCONNECTED) as error:
                    last_error = error
                await asyncio.sleep(0.1)
    except TimeoutError:
        raise Failure(f"timed out waiting for {subject}; last error: {last_error!r}") from None
