"""Samples the memory of a broker. It uses threads, because the loads keep the event loop busy."""

import re
import threading
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection, HTTPException

from cluster import Broker
from connection import HOST, SLOWDOWN

GAUGE = re.compile(r'^ringmq_memory_(used|limit)_bytes\{.*\bshare="([^"]+)".*\} (\S+)', re.MULTILINE)


class Peaks:
    def __init__(self, broker: Broker, cleanup: ExitStack) -> None:
        self.broker = broker
        self.cgroup: Counter[str] = Counter()
        self.shares: dict[str, Counter[str]] = {"used": Counter(), "limit": Counter()}
        self.stopped = threading.Event()
        for arguments in ((self._sample_cgroup, 0.02), (self._sample_metrics, 1)):
            thread = threading.Thread(target=self._repeat, args=arguments)
            thread.start()
            cleanup.callback(thread.join)
        cleanup.callback(self.stopped.set)

    def rows(self, memory_mib: int) -> list[str]:
        rows = [(name, peak, memory_mib << 20) for name, peak in self.cgroup.items()]
        rows += [(f"share {name}", self.shares["used"][name], limit) for name, limit in self.shares["limit"].items()]
        return [f"| {self.broker.home.name} | {name} | {peak / 2**20:,.1f} | {limit / 2**20:,.1f} |"
                for name, peak, limit in rows]

    def _repeat(self, sample: Callable[[], None], interval_seconds: float) -> None:
        while not self.stopped.wait(interval_seconds * SLOWDOWN):
            sample()

    def _sample_cgroup(self) -> None:
        self.cgroup |= Counter(self.broker.cgroup.used_bytes())

    def _sample_metrics(self) -> None:
        # The port is closed during a restart.
        with suppress(OSError, HTTPException), closing(HTTPConnection(HOST, self.broker.metrics_port, 5)) as http:
            http.request("GET", "/metrics")
            gauges = GAUGE.findall(http.getresponse().read().decode())
            for kind, share, value in gauges:
                self.shares[kind][share] = max(self.shares[kind][share], int(float(value)))
