"""Readers that run the published clients."""

import asyncio
import re
from collections import Counter
from pathlib import Path

from cluster import NAME_SERVER, until
from connection import HOST
from consumers import TOPIC, Consumers
from deployment import BROKER_NAME
from host import run
from producer import Producer
from readers import Reader
from session import Session
from verdict import Harm

QUERY_OFFSET = 14


class RunningConsumer(Reader):
    """A consumer of the delivery test. Its duplicates depend on the moment of its last commit, so they do not count."""

    def __init__(self, producer: Producer, program: Consumers, group: str) -> None:
        super().__init__(producer)
        self.program, self.group, self.name = program, group, f"{program.kind} client, group {group}"

    async def read(self, broker: Session) -> Harm:
        async def has_finished() -> bool:
            return not self.unconsumed().total() or await self.has_committed_everything(broker)

        await until(f"the {self.name}", has_finished)
        return self.unconsumed()

    def unconsumed(self) -> Harm:
        return self.missed(set(re.findall(rf"CONSUMED {self.group} (\S+)", self.program.output())))

    async def has_committed_everything(self, broker: Session) -> bool:
        for queue in self.queues:
            _, fields, _ = await broker.request(QUERY_OFFSET, consumerGroup=self.group, topic=TOPIC, queueId=queue)
            if int(fields.get("offset", 0)) != (await broker.bounds(TOPIC, queue)).stop:
                return False
        return True


class JavaJobs(Reader):
    """`Jobs.java`, which starts after the event: a seek to saved offsets, and a listener that drops a large backlog."""

    name = "java jobs"

    def __init__(self, producer: Producer, builds: Path) -> None:
        super().__init__(producer)
        self.build = builds / "java"
        self.saved: Counter[int] = Counter()

    async def prepare(self, broker: Session) -> Harm:
        """Saves the start of a JVM."""
        for queue in self.queues:
            self.saved[queue] = (await broker.bounds(TOPIC, queue)).stop
        return self.receive(list(self.producer.stored[TOPIC] - self.received))

    async def read(self, broker: Session) -> Harm:
        bounds = {queue: await broker.bounds(TOPIC, queue) for queue in self.queues}
        output = await asyncio.to_thread(
            run, "java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData",
            f"-Duser.home={self.producer.cluster.work / 'jobs'}", "-cp", f"{self.build}/interop.jar:{self.build}/lib/*",
            "ringmq.interop.Jobs", f"{HOST}:{NAME_SERVER}", BROKER_NAME, TOPIC,
            *(f"{self.saved[queue]}:{span.stop - 1 if span else -1}" for queue, span in bounds.items()))
        polled = re.findall(r"POLLED (\d+) (\d+) (\S+)", output)
        for queue, queue_offset, _ in polled:
            self.saved[int(queue)] = int(queue_offset) + 1
        dropped = self.missed(set(re.findall(r"KEPT (\S+)", output))).total()
        return self.receive([label for _, _, label in polled]) + Counter(
            {"refused seeks": output.count("REFUSED"), "dropped as backlog": dropped})
