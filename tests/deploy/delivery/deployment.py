"""A name server, a proxy, and either one broker or a master and a slave, with or without a controller."""

import asyncio
import json
import shutil
import signal
import subprocess
from contextlib import ExitStack
from pathlib import Path

from cluster import CONTROLLER, NAME_SERVER, PATIENCE_SECONDS, Server, until
from connection import HOST
from host import SERVERS, Disk, change_boot_id, run
from remoting import GET_REPLICA_INFO, Remoting

BROKER_NAME, PROXY = "delivery", 8081
AS_MASTER, AS_SLAVE = ["brokerId=0", "brokerRole=ASYNC_MASTER"], ["brokerId=1", "brokerRole=SLAVE"]


def version_of(programs: Path) -> str:
    return run(programs / "mqbroker", "--version").split()[1]


class Node(Server):
    """A server whose release can change, and whose log covers all its starts."""

    def __init__(self, program: Path, home: Path, port: int, settings: dict[str, object]) -> None:
        super().__init__(home, [str(program)], settings)
        self.programs, self.name, self.port = program.parent, program.name, port

    async def start(self) -> None:
        # io_uring releases the ports of a killed process asynchronously.
        await until("the release of the ports", self._has_released_ports)
        command = [str(self.programs / self.name), "-pc" if self.name == "mqproxy" else "-c", "server.conf"]
        with self.log.open("ab") as log:
            self.log_start = log.tell()
            self.process = subprocess.Popen(command, cwd=self.home, env={"HOME": self.home}, stdout=log, stderr=log)
        await until(f"the start of {self.home.name}", self._has_booted)

    async def stop(self) -> None:
        assert self.process
        self.process.terminate()
        await asyncio.to_thread(self.process.wait, PATIENCE_SECONDS)
        self.process = None

    async def _has_booted(self) -> bool:
        self.check()
        return b"boot success" in self.log.read_bytes()[self.log_start:]

    async def _has_released_ports(self) -> bool:
        return not run("ss", "-Hltn", f"sport >= {self.port - 2} and sport <= {self.port + 2}")


class Broker(Node):
    def __init__(self, programs: Path, home: Path, port: int, cleanup: ExitStack) -> None:
        self.store = home / "disk/store"
        super().__init__(programs / "mqbroker", home, port, {
            "brokerName": BROKER_NAME, "brokerIP1": SERVERS, "listenPort": port, "namesrvAddr": f"{HOST}:{NAME_SERVER}",
            "cores": 1, "shards": 2, "storePathRootDir": self.store, "mappedFileSizeCommitLog": 16 << 20,
            "flushDiskType": "ASYNC_FLUSH", "flushIntervalCommitLog": 3_600_000, "cleanFileForciblyEnable": "false",
        })
        self.disk = Disk(self.store.parent, cleanup)


class Deployment:
    def __init__(self, programs: Path, work: Path, replicas: int, cleanup: ExitStack, has_fixed_roles: bool = False) -> None:
        self.programs, self.work = programs, work
        self.has_controller = replicas > 1 and not has_fixed_roles
        self.name_server = Node(programs / "mqnamesrv", work / "namesrv", NAME_SERVER, {
            "enableControllerInNamesrv": "true", "controllerDLegerGroup": "controllers",
            "controllerDLegerSelfId": "n0", "controllerDLegerPeers": f"n0-{HOST}:{CONTROLLER}",
        } if self.has_controller else {})
        self.brokers = [Broker(programs, work / f"broker-{n}", 10911 + 100 * n, cleanup) for n in range(replicas)]
        self.master = self.brokers[0]
        if self.has_controller:
            for broker in self.brokers:
                broker.configure(["enableControllerMode=true", f"controllerAddr={HOST}:{CONTROLLER}",
                                  "controllerHeartBeatTimeoutMills=10000"])
        elif replicas > 1:
            self.slave.configure(AS_SLAVE)
        self.proxy = Node(programs / "mqproxy", work / "proxy", PROXY, {})
        self.proxy.configure([json.dumps({"namesrvAddr": f"{HOST}:{NAME_SERVER}", "grpcServerPort": PROXY})])
        self.servers = [self.name_server, *self.brokers, self.proxy]
        for server in self.servers:
            cleanup.callback(server.kill)

    @property
    def slave(self) -> Broker:
        return next(broker for broker in self.brokers if broker is not self.master)

    async def start(self) -> None:
        """Starts the servers that are down. The last master starts before its slave, so that it can keep its role."""
        for server in (self.name_server, self.master, *self.servers):
            if not server.process:
                await server.start()
        await until("a master with a full SyncStateSet", self._find_master)

    async def replace(self, server: Node, programs: Path) -> None:
        await server.stop()
        server.programs = programs
        await self.start()

    async def cut_power(self) -> None:
        """Only the proxy keeps running."""
        servers = [self.name_server, *self.brokers]
        # No server may react to the exit of another.
        for server in servers:
            assert server.process
            server.process.send_signal(signal.SIGSTOP)
        for server in servers:
            server.kill()
        await asyncio.gather(*(broker.disk.lose_unsynced_data() for broker in self.brokers))
        change_boot_id(self.work)
        await self.start()

    def back_up(self) -> None:
        run(self.programs / "mqstore", "backup", "create", self.master.store, self.work / "backup")

    async def restore(self) -> None:
        await self.master.stop()
        shutil.rmtree(self.master.store)
        run(self.programs / "mqstore", "backup", "restore", self.work / "backup", self.master.store)
        await self.start()

    async def promote(self) -> None:
        """The master loses its store. The operator promotes the stopped slave. The next `start` adds an empty slave."""
        self.master.kill()
        shutil.rmtree(self.master.store)
        self.master = self.slave
        self.master.configure(AS_MASTER)
        self.slave.configure(AS_SLAVE)
        await self.master.start()
        await until("the promoted master", self._find_master)

    async def mqadmin(self, command: str) -> str:
        return run(self.programs / "mqadmin", *command.split(), "-n", f"{HOST}:{NAME_SERVER}")

    async def _find_master(self) -> bool:
        if self.has_controller:
            async with Remoting(CONTROLLER) as controller:
                fields, body = await controller.call(GET_REPLICA_INFO, brokerName=BROKER_NAME)
            masters = [broker for broker in self.brokers if fields.get("masterAddress") == f"{SERVERS}:{broker.port}"]
            if not masters or len(json.loads(body)["syncStateSet"]) < len(self.brokers):
                return False
            self.master = masters[0]
        async with Remoting(self.master.port) as connection:
            await connection.send("probe", 0, [b"probe"])
        return True
