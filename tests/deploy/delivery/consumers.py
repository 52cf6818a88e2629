"""The programs that run the published clients: `Delivery.java` for remoting and for gRPC, and `delivery.go`.

A listener prints `BEGAN GROUP BODY`, and then `CONSUMED GROUP BODY` or `FAILED GROUP BODY`. Each line of input is a
command, after which the program prints `DONE`:

pause, resume    Blocks the listeners between their two lines, or lets them continue.
fail, succeed    Go only: sets the listener's result.
any other line   Java remoting only: runs Apache's mqadmin with these arguments, which saves the start of a JVM.
"""

import os
import subprocess
import threading
import time
from contextlib import ExitStack
from pathlib import Path

from cluster import NAME_SERVER, until
from connection import Failure
from deployment import PROXY
from host import SERVERS, Network

TOPIC = "orders"
GROUPS = {"java": ["push", "orderly", "lite_pull", "broadcasting"], "grpc": ["grpc"], "go": ["go"]}


class Consumers:
    def __init__(self, kind: str, builds: Path, work: Path, network: Network, cleanup: ExitStack) -> None:
        self.kind, self.log = kind, work / f"{kind}.log"
        if kind == "go":
            command = [str(builds / "ringmq-go-clients"), "--delivery"]
        else:
            name = "grpc" if kind == "grpc" else "interop"
            command = ["java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData",
                       f"-Duser.home={work / kind}", "-cp", f"{builds / kind}/{name}.jar:{builds / kind}/lib/*",
                       f"ringmq.{name}.Delivery"]
        command = [*network.enter_clients, *command, f"{SERVERS}:{PROXY if kind == 'grpc' else NAME_SERVER}", TOPIC]
        self.first_printed: dict[str, float] = {}
        self.log.touch()
        self.process = subprocess.Popen(command, cwd=work, env={"PATH": os.environ["PATH"], "HOME": work},
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        cleanup.enter_context(self.process)
        # The event loop blocks while a tool runs, so it cannot time the lines.
        recorder = threading.Thread(target=self._record)
        recorder.start()
        cleanup.callback(recorder.join)
        cleanup.callback(self.process.kill)

    def output(self) -> str:
        if self.process.poll() is not None:
            raise Failure(f"the {self.kind} client exited: {self.log.read_text()[-2000:]}")
        return self.log.read_text()

    async def request(self, command: str) -> str:
        start = len(self.output())
        assert self.process.stdin
        self.process.stdin.write(f"{command}\n".encode())
        self.process.stdin.flush()

        async def is_done() -> bool:
            return "DONE\n" in self.output()[start:]

        await until(f"`{command}` in the {self.kind} client", is_done)
        return self.output()[start:]

    def _record(self) -> None:
        assert self.process.stdout
        with self.log.open("ab", buffering=0) as log:
            for line in self.process.stdout:
                self.first_printed.setdefault(line.decode(errors="replace").rstrip(), time.monotonic())
                log.write(line)
