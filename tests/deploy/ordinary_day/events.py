"""The events. Each gets a new store, and loses exactly the messages that it plans to lose."""

import asyncio
import copy
import re
import shutil
from collections import Counter
from http.client import HTTPConnection

from cluster import until
from connection import HOST, Failure
from consumers import TOPIC
from day import EARLY, NEW, Day
from deployment import AS_MASTER, AS_SLAVE, Broker, version_of
from host import run
from memory import MEMORY_EVENTS
from producer import QUEUES
from remoting import MAX_OFFSET
from session import Session

UPDATE_CONFIG, DELETE_GROUP = 25, 207
LOST_MESSAGES = "ringmq_consumer_lost_messages_total"


async def restart(day: Day) -> None:
    await day.begin()
    await restart_broker(day, "restarted")


async def restart_broker(day: Day, phase: str) -> None:
    await day.cluster.replace(day.cluster.master, day.programs)
    await day.producer.send(NEW)
    await day.observe(phase)


async def copied_store(day: Day) -> None:
    await day.begin(with_java=True)
    await move_store(day, QUEUES)


async def move_store(day: Day, busy_queues: range) -> None:
    """The readers have a backlog on both sides of the move."""
    store, moved = day.cluster.master.store, day.cluster.master.store.with_name("moved")
    async with day.readers_away():
        await day.producer.send(EARLY, QUEUES[:1])
        await day.cluster.master.stop()
        run("cp", "-a", store, moved)
        shutil.rmtree(store)
        moved.rename(store)
        await day.cluster.start()
        day.is_in_window = True
        await day.producer.send(NEW, busy_queues)
    await day.observe("moved")


async def read_doomed_tail(day: Day) -> None:
    kept = copy.deepcopy(day.producer.stored)
    await day.producer.send(EARLY, QUEUES[:-1])
    await day.catch_up("before the loss")
    day.producer.stored, day.is_in_window = kept, True


async def power_cut(day: Day) -> None:
    await day.begin()
    day.cluster.master.disk.sync()
    await read_doomed_tail(day)
    async with day.readers_away():
        await day.cluster.cut_power()
        await day.producer.send(NEW)
    await day.observe("producers return first")
    await restart_broker(day, "restarted again")


async def restore(day: Day) -> None:
    await day.begin()
    day.cluster.back_up()
    await read_doomed_tail(day)
    await day.cluster.restore()
    await day.producer.await_stored()
    await day.observe("readers return first")
    await day.producer.send(NEW)
    await day.observe("producers return")


async def promotion(day: Day) -> None:
    """Without controllers, the operator promotes a slave that lags."""
    await day.begin()
    cluster, master = day.cluster, day.cluster.master
    slave = Broker(day.programs, cluster.work / "slave", master.port + 100, day.cleanup)
    day.cleanup.callback(slave.kill)
    day.configure(slave)
    slave.configure(AS_SLAVE)
    await slave.start()

    async def ends(broker: Broker) -> list[int]:
        async with Session(broker.port) as session:
            return [await session.offset(MAX_OFFSET, topic, queue)
                    for topic in day.producer.stored for queue in day.producer.queues_of(topic)]

    async def has_caught_up() -> bool:
        return await ends(slave) == await ends(master)

    await until("the slave", has_caught_up)
    await slave.stop()
    await read_doomed_tail(day)
    async with day.readers_away():
        master.kill()
        slave.configure(AS_MASTER)
        cluster.servers[cluster.servers.index(master)] = cluster.brokers[0] = cluster.master = slave
        await cluster.start()
        await day.producer.send(NEW)
    await day.observe("promoted")


async def cleaning(day: Day) -> None:
    await day.begin()
    await clean(day)
    await day.producer.send(NEW)
    await day.observe("cleaned")


async def clean(day: Day) -> None:
    """Makes forced cleaning delete all messages so far."""
    await day.producer.set_queues(QUEUES, "filler")
    async with day.producer.connect() as broker:
        for queue in list(QUEUES) * 12:
            await broker.send("filler", queue, [bytes(100_000)])
        run("fallocate", "-l", "50M", day.cluster.master.disk.path / "ballast")
        await broker.call(UPDATE_CONFIG, b"cleanFileForciblyEnable=true\ndiskSpaceCleanForciblyRatio=1")
        for labels in day.producer.stored.values():
            labels.clear()
        await day.producer.await_stored()
        await broker.call(UPDATE_CONFIG, b"cleanFileForciblyEnable=false")


async def deleted_group(day: Day) -> None:
    """The critical alert reads a metric. The losses of a stalled group show that the broker has updated it."""
    await day.begin()
    for group in ("retired", "stalled"):
        await day.add_group(group, QUEUES[:1])
    async with day.producer.connect() as broker:
        await broker.call(DELETE_GROUP, groupName="retired", cleanOffset="false")
    await clean(day)

    def lost_by(group: str) -> int:
        exporter = HTTPConnection(HOST, day.cluster.master.port + 2, timeout=60)
        exporter.request("GET", "/metrics")
        page = exporter.getresponse().read().decode()
        return sum(map(int, re.findall(rf'^{LOST_MESSAGES}{{.*"{group}".*}} (\d+)$', page, re.MULTILINE)))

    # The metric is new in 0.4.0.
    if version_of(day.programs) != "0.3.0":
        await until("the losses of the stalled group", lambda: asyncio.to_thread(lost_by, "stalled"))
    await day.producer.send(NEW)
    await day.observe("cleaned")
    day.record("cleaned", "alert", Counter({"losses of a deleted group": lost_by("retired")}))


async def scaled_queues(day: Day) -> None:
    """The operator removes queues without lag, for which delayed messages are pending."""
    await day.begin()
    producer = day.producer
    async with producer.connect() as broker:
        hidden = await producer.audit(broker, TOPIC, QUEUES[2:])

        async def count() -> int:
            return sum([await broker.offset(MAX_OFFSET, TOPIC, queue) for queue in QUEUES])

        async def are_delivered() -> bool:
            return await count() == len(producer.stored[TOPIC]) + len(delayed)

        delayed = {await producer.put(broker, TOPIC, queue, **delay)
                   for queue in QUEUES for delay in ({"DELAY": 2}, {"TIMER_DELAY_SEC": 5})}
        await producer.set_queues(QUEUES[:2])
        if await count() != len(producer.stored[TOPIC]):
            raise Failure("the delayed messages were due before the queues were removed")
        await until("the delayed messages", are_delivered)
    producer.stored[TOPIC] = (producer.stored[TOPIC] - hidden) | delayed
    await day.observe("fewer queues")
    await producer.set_queues(QUEUES)
    producer.stored[TOPIC] |= hidden
    await producer.send(NEW)
    await day.observe("more queues")


async def upgrade(day: Day) -> None:
    await begin_with_baseline(day)
    await upgrade_and_roll_back(day)


async def upgrade_of_copied_store(day: Day) -> None:
    """If the baseline makes offset gaps, the candidate inherits queues with a gap, and idle queues."""
    await begin_with_baseline(day)
    await move_store(day, QUEUES[:2])
    await upgrade_and_roll_back(day)


async def begin_with_baseline(day: Day) -> None:
    for server in day.cluster.servers:
        server.programs = day.options.baseline
    await day.begin()


async def upgrade_and_roll_back(day: Day) -> None:
    """The baseline's own day has the same restarts."""
    for phase, programs, order in (("upgraded", day.programs, day.cluster.servers),
                                   ("rolled back", day.options.baseline, day.cluster.servers[::-1])):
        for server in order:
            await day.cluster.replace(server, programs)
        await day.producer.send(NEW)
        await day.observe(phase)


EVENTS = {event.__name__: event for event in (copied_store, deleted_group, cleaning, scaled_queues, power_cut, restore,
                                              promotion, restart, upgrade, upgrade_of_copied_store, *MEMORY_EVENTS)}
