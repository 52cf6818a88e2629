"""Sends the messages of a day, and knows which of them the broker must have. Each body is a unique label."""

import itertools
import uuid
from collections.abc import Iterable

from cluster import until
from connection import Failure
from consumers import TOPIC
from deployment import Deployment
from remoting import CREATE_TOPIC, SEND, send_fields
from session import TOOLS, Session

QUEUES = range(4)
# As in rocketmq-mqtt, the messages of one topic are dispatched to an LMQ for each MQTT topic.
DEVICES, LMQ = "devices", "%LMQ%devices%lamp%"


class Producer:
    def __init__(self, cluster: Deployment) -> None:
        self.cluster, self.queues = cluster, QUEUES
        self.numbers = itertools.count()
        self.stored: dict[str, set[str]] = {TOPIC: set(), LMQ: set()}

    def connect(self) -> Session:
        return Session(self.cluster.master.port)

    def queues_of(self, topic: str) -> range:
        return self.queues if topic == TOPIC else range(1)

    async def set_queues(self, queues: range, topic: str = TOPIC) -> None:
        async with self.connect() as broker:
            await broker.call(CREATE_TOPIC, topic=topic, defaultTopic="TBW102", readQueueNums=len(queues),
                              writeQueueNums=len(queues), perm=6, topicFilterType="SINGLE_TAG", order="false")
        if topic == TOPIC:
            self.queues = queues

    async def send(self, per_queue: int, queues: Iterable[int] | None = None) -> None:
        """Returns when the messages are readable."""
        async with self.connect() as broker:
            for queue, _ in itertools.product(queues or self.queues, range(per_queue)):
                self.stored[TOPIC].add(await self.put(broker, TOPIC, queue))
            for _ in range(per_queue):
                self.stored[LMQ].add(await self.put(broker, DEVICES, 0, INNER_MULTI_DISPATCH=LMQ))
        await self.await_stored()

    async def put(self, broker: Session, topic: str, queue: int, **properties: object) -> str:
        label = f"{topic}-{next(self.numbers):04}"
        properties["UNIQ_KEY"] = uuid.uuid4().hex.upper()
        encoded = "".join(f"{name}\x01{value}\x02" for name, value in properties.items())
        await broker.call(SEND, label.encode(), **send_fields(topic, queue) | {"i": encoded})
        return label

    async def await_stored(self) -> None:
        """Waits until the broker has exactly the expected messages, which also proves a planned loss or deletion."""
        differences: set[str] = set()

        async def agrees() -> bool:
            differences.clear()
            async with self.connect() as broker:
                for topic, labels in self.stored.items():
                    differences.update(labels ^ await self.audit(broker, topic, self.queues_of(topic)))
            return not differences

        try:
            await until("the expected messages", agrees)
        except Failure as failure:
            raise Failure(f"{failure}; missing or unexpected: {sorted(differences)}") from None

    async def audit(self, broker: Session, topic: str, queues: range) -> set[str]:
        """Reads these queues without any assumption about their offsets."""
        labels: set[str] = set()
        for queue in queues:
            bounds = await broker.bounds(topic, queue)
            position = bounds.start
            while position < bounds.stop:
                _, messages, next_offset = await broker.read(TOOLS, topic, queue, position, 1024)
                labels.update(message.label for message in messages)
                if next_offset is None or next_offset <= position:
                    break
                position = next_offset
        return labels
