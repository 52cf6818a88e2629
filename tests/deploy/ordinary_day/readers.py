"""Small readers with the habits of programs that no registry publishes. Each turn uses a new connection."""

import asyncio
import itertools
import time
from abc import ABC, abstractmethod
from collections import Counter, defaultdict
from contextlib import suppress

from consumers import TOPIC
from producer import LMQ, Producer
from remoting import UPDATE_OFFSET
from session import FOUND, NOT_FOUND, OFFSET_MOVED, SEARCH_OFFSET, SEND_BACK, TOOLS, Message, Pulled, Session
from verdict import Harm

# A reader that needs more pulls for one queue is stuck.
PULLS = range(50)


class Reader(ABC):
    name: str
    topic = TOPIC

    def __init__(self, producer: Producer) -> None:
        self.producer = producer
        self.received: set[str] = set()

    @abstractmethod
    async def read(self, broker: Session) -> Harm:
        """Catches up, and returns what went wrong."""

    async def prepare(self, broker: Session) -> Harm:
        """The same before the event."""
        return await self.read(broker)

    @property
    def queues(self) -> range:
        return self.producer.queues_of(self.topic)

    def missed(self, received: set[str]) -> Harm:
        return Counter(missed=len(self.producer.stored[self.topic] - received))

    def receive(self, labels: list[str]) -> Harm:
        """Accounts for a reader that wants each message once."""
        repeated = len(labels) - len(set(labels) - self.received)
        self.received.update(labels)
        return self.missed(self.received) + Counter(repeated=repeated)


class Follower(Reader):
    """Keeps its positions in memory, and moves to each `nextBeginOffset`."""

    name = "follower"

    def __init__(self, producer: Producer) -> None:
        super().__init__(producer)
        self.positions: defaultdict[int, int] = defaultdict(int)
        self.latest: dict[int, Message] = {}

    async def read(self, broker: Session) -> Harm:
        return self.receive([label for queue in self.queues for label in await self.drain(broker, queue)])

    async def drain(self, broker: Session, queue: int) -> list[str]:
        labels = []
        for _ in PULLS:
            position = self.positions[queue]
            pulled = await broker.read(self.name, self.topic, queue, self.encode(position))
            for message in pulled.messages:
                labels.append(message.label)
                self.latest[queue] = message
            self.positions[queue] = self.advance(position, pulled)
            if pulled.code == NOT_FOUND and self.positions[queue] == position:
                break
        return labels

    def encode(self, queue_offset: int) -> str:
        return str(queue_offset)

    def advance(self, position: int, pulled: Pulled) -> int:
        return position if pulled.next_offset is None else pulled.next_offset


class Committer(Follower):
    """Also commits its positions: when it has reconnected, as a timer does, and when it has caught up."""

    name = "committer"

    async def read(self, broker: Session) -> Harm:
        await self.commit(broker)
        harm = await super().read(broker)
        await self.commit(broker)
        return harm

    async def commit(self, broker: Session) -> None:
        for queue in self.queues:
            await broker.request(UPDATE_OFFSET, consumerGroup=self.name, topic=TOPIC, queueId=queue,
                                 commitOffset=self.encode(self.positions[queue]))

    async def send_back(self, broker: Session, message: Message, language: str, id_bits: int = 64) -> bool:
        code, _, _ = await broker.request(SEND_BACK, language, group=self.name, offset=message.physical_offset,
                                          originMsgId=message.offset_id(id_bits), originTopic=TOPIC, delayLevel=1,
                                          maxReconsumeTimes=16)
        return code == 0


class Lua(Committer):
    """lua-resty-rocketmq prints numbers with 14 digits, and keeps 32 bits of the offset in a message ID."""

    name = "lua"

    async def read(self, broker: Session) -> Harm:
        self.latest.clear()
        harm = await super().read(broker)
        for message in self.latest.values():
            harm["lost retries"] += not await self.send_back(broker, message, "OTHER", id_bits=32)
        return harm

    def encode(self, queue_offset: int) -> str:
        return f"{queue_offset:.14g}"


class SlowGoListener(Committer):
    """Fails a message after the event. The Go client repeats a send-back until it gets any response."""

    name = "go_send_backs"
    TIMEOUT_SECONDS, ATTEMPTS = 3, 3

    async def read(self, broker: Session) -> Harm:
        failed, self.latest = self.latest, {}
        harms = await asyncio.gather(*(self.fail(broker, message) for message in failed.values()))
        return sum(harms, await super().read(broker))

    async def fail(self, broker: Session, message: Message) -> Harm:
        for _ in range(self.ATTEMPTS):
            with suppress(TimeoutError):
                is_accepted = await asyncio.wait_for(self.send_back(broker, message, "GO"), self.TIMEOUT_SECONDS)
                return Counter({"lost retries": int(not is_accepted and message.label in self.producer.stored[TOPIC])})
        return Counter({"unanswered send-backs": 1})


class MqttGateway(Follower):
    """rocketmq-mqtt moves only past a message, or on PULL_OFFSET_MOVED."""

    name, topic = "mqtt", LMQ

    def advance(self, position: int, pulled: Pulled) -> int:
        if pulled.messages:
            return pulled.messages[-1].queue_offset + 1
        return super().advance(position, pulled) if pulled.code == OFFSET_MOVED else position


class CheckpointedJob(Follower):
    """Seeks to its saved offsets, which the Java client allows only within the queue's bounds."""

    name = "checkpoints"

    async def drain(self, broker: Session, queue: int) -> list[str]:
        bounds = await broker.bounds(TOPIC, queue)
        return await super().drain(broker, queue) if bounds.start <= self.positions[queue] <= bounds.stop else []


class Latecomer(Reader):
    """A new group that starts from the last offset, and wants no earlier message."""

    name = "latecomer"
    groups = (f"latecomer-{number}" for number in itertools.count())

    async def read(self, broker: Session) -> Harm:
        follower = Follower(self.producer)
        follower.name = next(self.groups)
        for queue in self.queues:
            follower.positions[queue] = (await broker.bounds(TOPIC, queue)).stop
        await follower.read(broker)
        return Counter({"earlier messages": len(follower.received)})


class Exporter(Reader):
    """Reads each queue from its start, and stops at the first response without messages."""

    name = "exporter"

    async def read(self, broker: Session) -> Harm:
        labels: set[str] = set()
        for queue in self.queues:
            position = (await broker.bounds(TOPIC, queue)).start
            for _ in PULLS:
                code, messages, next_offset = await broker.read(self.name, TOPIC, queue, position)
                if code != FOUND or next_offset is None:
                    break
                labels.update(message.label for message in messages)
                position = next_offset
        return self.missed(labels)


class Dashboard(Reader):
    """Apache's Dashboard finds the offsets of a period, and computes those of each page, in any order."""

    name = "dashboard"
    PAGE = 20

    async def read(self, broker: Session) -> Harm:
        labels: set[str] = set()
        for queue in self.queues:
            start, end = [await broker.offset(SEARCH_OFFSET, TOPIC, queue, timestamp=int(seconds * 1000))
                          for seconds in (time.time() - 3600, time.time() + 3600)]
            for position in reversed(range(start, end, self.PAGE)[:len(PULLS)]):
                pulled = await broker.read(TOOLS, TOPIC, queue, position, self.PAGE)
                labels.update(message.label for message in pulled.messages)
        return self.missed(labels)


class CountingScript(Reader):
    """Subtracts each queue's minimum offset from its maximum."""

    name = "subtraction"

    async def read(self, broker: Session) -> Harm:
        count = sum([len(await broker.bounds(TOPIC, queue)) for queue in self.queues])
        # The size of a gap depends on the clock, so the size of the error is not comparable.
        return Counter(miscounted=int(count != len(self.producer.stored[TOPIC])))


SCRIPTED = (Follower, Committer, Lua, SlowGoListener, MqttGateway, CheckpointedJob, Latecomer, Exporter, Dashboard,
            CountingScript)
