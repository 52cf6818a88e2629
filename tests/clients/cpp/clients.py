"""Sends and receives with RocketMQ's C++ client, through the C interface of the librocketmq.so in a PyPI wheel.

The library of rocketmq-client-python 0.5.0rc2 runs the transaction scenario, because that of rocketmq 0.4.4 has no
transactions. Neither supports SQL92 or request-reply.

clients.py --namesrv HOST:PORT [SCENARIO...]; the wheel's .libs directory must be in LD_LIBRARY_PATH.
Prints "PASS name (ms)" or "FAIL name: reason" per scenario, then "TOTAL passed=N failed=M ms=T".
Exits with status 1 if any scenario failed.
"""

import ctypes
import os
import sys
import sysconfig
import tempfile
import threading
import time
from ctypes import c_char, c_char_p, c_int, c_long, c_longlong, c_void_p

LIBRARY = os.path.join(sysconfig.get_path("platlib"), "rocketmq", "librocketmq.so")


class SendResult(ctypes.Structure):
    _fields_ = [("status", c_int), ("message_id", c_char * 256), ("queue_offset", c_longlong)]


class MessageQueue(ctypes.Structure):
    _fields_ = [("topic", c_char * 512), ("broker", c_char * 256), ("queue_id", c_int)]


class PullResult(ctypes.Structure):
    _fields_ = [
        ("status", c_int),
        ("next", c_longlong),
        ("min", c_longlong),
        ("max", c_longlong),
        ("messages", ctypes.POINTER(c_void_p)),
        ("size", c_int),
        ("data", c_void_p),
    ]


LISTENER = ctypes.CFUNCTYPE(c_int, c_void_p, c_void_p)
DECIDER = ctypes.CFUNCTYPE(c_int, c_void_p, c_void_p, c_void_p)
COMMIT, ROLLBACK, UNKNOWN = 0, 1, 2
FOUND, NO_NEW_MSG = 0, 1
CONSUMED, CONSUME_LATER = 0, 1


def sign(kind, client):
    if b"RINGMQ_ACCESS_KEY" in os.environb:
        keys = os.environb[b"RINGMQ_ACCESS_KEY"], os.environb[b"RINGMQ_SECRET_KEY"]
        getattr(LIB, f"Set{kind}SessionCredentials")(c_void_p(client), *keys, b"ALIYUN")


def load():
    library = ctypes.CDLL(LIBRARY)
    pointers = "CreateMessage CreateProducer CreatePushConsumer CreatePullConsumer"
    texts = "GetMessageBody GetMessageTags GetMessageKeys GetMessageTopic GetMessageId GetLatestErrorMessage"
    for name in pointers.split():
        getattr(library, name).restype = c_void_p
    for name in texts.split():
        getattr(library, name).restype = c_char_p
    for name in (texts + " StartProducer ShutdownProducer DestroyMessage StartPushConsumer ShutdownPushConsumer "
                 "DestroyPushConsumer StartPullConsumer ShutdownPullConsumer DestroyPullConsumer GetMessageReconsumeTimes").split():
        if name != "GetLatestErrorMessage":
            getattr(library, name).argtypes = [c_void_p]
    for name in ("SetProducerNameServerAddress", "SetProducerInstanceName", "SetProducerLogPath",
                 "SetPushConsumerNameServerAddress", "SetPushConsumerInstanceName", "SetPushConsumerLogPath",
                 "SetPullConsumerNameServerAddress", "SetPullConsumerLogPath",
                 "SetMessageTags", "SetMessageKeys", "SetMessageBody"):
        getattr(library, name).argtypes = [c_void_p, c_char_p]
    library.SetMessageProperty.argtypes = [c_void_p, c_char_p, c_char_p]
    library.GetMessageProperty.argtypes = [c_void_p, c_char_p]
    library.GetMessageProperty.restype = c_char_p
    library.SetProducerSendMsgTimeout.argtypes = [c_void_p, c_int]
    library.SendMessageSync.argtypes = [c_void_p, c_void_p, ctypes.POINTER(SendResult)]
    library.SendMessageOneway.argtypes = [c_void_p, c_void_p]
    library.Subscribe.argtypes = [c_void_p, c_char_p, c_char_p]
    library.RegisterMessageCallback.argtypes = [c_void_p, LISTENER]
    library.SetPushConsumerThreadCount.argtypes = [c_void_p, c_int]
    library.FetchSubscriptionMessageQueues.argtypes = [
        c_void_p, c_char_p, ctypes.POINTER(ctypes.POINTER(MessageQueue)), ctypes.POINTER(c_int)]
    library.ReleaseSubscriptionMessageQueue.argtypes = [ctypes.POINTER(MessageQueue)]
    library.Pull.argtypes = [c_void_p, ctypes.POINTER(MessageQueue), c_char_p, c_longlong, c_int]
    library.Pull.restype = PullResult
    library.ReleasePullResult.argtypes = [PullResult]
    for kind in ("Producer", "PushConsumer", "PullConsumer"):
        getattr(library, f"Set{kind}LogFileNumAndSize").argtypes = [c_void_p, c_int, c_long]
    library.SetDelayTimeLevel.argtypes = [c_void_p, c_int]
    if hasattr(library, "CreateTransactionProducer"):
        library.CreateTransactionProducer.argtypes = [c_char_p, DECIDER, c_void_p]
        library.CreateTransactionProducer.restype = c_void_p
        library.SendMessageTransaction.argtypes = [c_void_p, c_void_p, DECIDER, c_void_p, ctypes.POINTER(SendResult)]
    return library


LIB = load()
LOGS = tempfile.mkdtemp(prefix="ringmq-cpp-").encode()
RUN = format(int(time.time() * 1000), "x")


class Failed(Exception):
    pass


def ok(code, what):
    if code != 0:
        raise Failed(f"{what}: status {code}, {(LIB.GetLatestErrorMessage() or b'').decode(errors='replace')}")


class World:
    def __init__(self, namesrv, scenario):
        self.namesrv, self.scenario, self.endings = namesrv.encode(), scenario, []
        self.connected = False

    def name(self, suffix=""):
        return f"it_cpp_{self.scenario}_{RUN}{suffix}".encode()

    def close(self):
        for ending in reversed(self.endings):
            ending()

    def producer(self, check=None, own_instance=True):
        producer = LIB.CreateTransactionProducer(self.name("_p"), check, None) if check else LIB.CreateProducer(self.name("_p"))
        LIB.SetProducerNameServerAddress(producer, self.namesrv)
        if own_instance:
            LIB.SetProducerInstanceName(producer, self.name("_p"))
        LIB.SetProducerSendMsgTimeout(producer, 10_000)
        LIB.SetProducerLogPath(producer, LOGS)
        sign("Producer", producer)
        ok(LIB.StartProducer(producer), "start of the producer")
        # Not destroyed: the later library crashes in DestroyProducer.
        self.endings.append(lambda: (LIB.ShutdownProducer(producer), check))
        return producer

    def message(self, body, tag=None):
        message = LIB.CreateMessage(self.name())
        LIB.SetMessageBody(message, body.encode())
        LIB.SetMessageKeys(message, b"key")
        LIB.SetMessageProperty(message, b"p", "wért".encode())
        if tag:
            LIB.SetMessageTags(message, tag)
        return message

    def send(self, producer, body, tag=None, prepare=None, call=LIB.SendMessageSync):
        # The library's first heartbeat races with the first send. While the heartbeat connects, the send uses up
        # its five attempts within a millisecond, without reaching the broker, and reports a missing route.
        end = time.time() + 10
        while True:
            message, result = self.message(body, tag), SendResult()
            if prepare:
                prepare(message)
            code = call(producer, message, ctypes.byref(result))
            LIB.DestroyMessage(message)
            if code == 0 or self.connected or time.time() > end or b"No route info" not in LIB.GetLatestErrorMessage():
                break
            time.sleep(0.02)
        ok(code, f"send of {body[:20]}")
        self.connected = True
        if result.status != 0 or not result.message_id:
            raise Failed(f"send result {result.status}, id {result.message_id}")
        return result

    def consume(self, expected, tags=b"*", listener=None):
        """Consumes the expected number of messages, and compares them as multisets."""
        got, lock = [], threading.Lock()

        def on_message(_consumer, message):
            body = LIB.GetMessageBody(message).decode()
            with lock:
                status = listener(message) if listener else CONSUMED
                got.append(body)
            return status

        callback = LISTENER(on_message)
        consumer = LIB.CreatePushConsumer(self.name("_g"))
        LIB.SetPushConsumerNameServerAddress(consumer, self.namesrv)
        LIB.SetPushConsumerInstanceName(consumer, self.name("_c"))
        LIB.SetPushConsumerLogPath(consumer, LOGS)
        LIB.SetPushConsumerThreadCount(consumer, 2)
        ok(LIB.Subscribe(consumer, self.name(), tags), "subscribe")
        ok(LIB.RegisterMessageCallback(consumer, callback), "listener")
        sign("PushConsumer", consumer)
        ok(LIB.StartPushConsumer(consumer), "start of the consumer")
        # This closure keeps the callback alive for as long as the consumer exists.
        self.endings.append(lambda: (LIB.ShutdownPushConsumer(consumer), LIB.DestroyPushConsumer(consumer), callback))
        end = time.time() + 75
        while len(got) < len(expected) and time.time() < end:
            time.sleep(0.02)
        time.sleep(0.3)
        with lock:
            if sorted(got) != sorted(expected):
                raise Failed(f"expected {len(expected)} messages {sorted(expected)}, got {len(got)} {sorted(got)}")


def numbered(prefix, count):
    return [f"{prefix}{i}" for i in range(count)]


def sync(world):
    producer = world.producer()
    for body in numbered("s", 20):
        world.send(producer, body)

    def listener(message):
        if LIB.GetMessageKeys(message) != b"key" or LIB.GetMessageProperty(message, b"p") != "wért".encode():
            return CONSUME_LATER
        return CONSUMED

    world.consume(numbered("s", 20), listener=listener)


def oneway(world):
    producer = world.producer()
    world.send(producer, "o0")
    for body in numbered("o", 11)[1:]:
        message = world.message(body)
        ok(LIB.SendMessageOneway(producer, message), f"oneway of {body}")
        LIB.DestroyMessage(message)
    world.consume(numbered("o", 11))


def compressed(world):
    body = "compressible " * 2000
    world.send(world.producer(), body)
    world.consume([body])


def tags(world):
    producer = world.producer()
    for i in range(5):
        for tag in ("AaAa", "BBBB", "other"):
            world.send(producer, f"{tag}{i}", tag.encode())
    world.consume(numbered("AaAa", 5), tags=b"AaAa")


def pull(world):
    # The library fails a request while its first heartbeat is connecting. The pull consumer uses the default instance,
    # so it shares this producer's established connection.
    producer = world.producer(own_instance=False)
    for body in numbered("m", 20):
        world.send(producer, body)
    consumer = LIB.CreatePullConsumer(world.name("_g"))
    LIB.SetPullConsumerNameServerAddress(consumer, world.namesrv)
    LIB.SetPullConsumerLogPath(consumer, LOGS)
    sign("PullConsumer", consumer)
    ok(LIB.StartPullConsumer(consumer), "start of the pull consumer")
    world.endings.append(lambda: (LIB.ShutdownPullConsumer(consumer), LIB.DestroyPullConsumer(consumer)))
    queues, count = ctypes.POINTER(MessageQueue)(), c_int()
    ok(LIB.FetchSubscriptionMessageQueues(consumer, world.name(), ctypes.byref(queues), ctypes.byref(count)), "queues")
    if count.value == 0:
        raise Failed("no queues")
    got = []
    for i in range(count.value):
        offset = 0
        while True:
            result = LIB.Pull(consumer, ctypes.byref(queues[i]), b"*", offset, 8)
            if result.status == NO_NEW_MSG:
                break
            if result.status != FOUND:
                raise Failed(f"pull of queue {queues[i].queue_id} at {offset}: status {result.status}")
            got += [LIB.GetMessageBody(result.messages[n]).decode() for n in range(result.size)]
            offset = result.next
            LIB.ReleasePullResult(result)
    LIB.ReleaseSubscriptionMessageQueue(queues)
    if sorted(got) != sorted(numbered("m", 20)):
        raise Failed(f"got {len(got)}: {sorted(got)}")


def delays(world):
    producer, begin, came = world.producer(), time.time(), {}
    at_ms = str(int((begin + 4) * 1000) + 1).encode()
    world.send(producer, "0")
    world.send(producer, "3", prepare=lambda message: LIB.SetMessageProperty(message, b"TIMER_DELAY_SEC", b"3"))
    world.send(producer, "4", prepare=lambda message: LIB.SetMessageProperty(message, b"TIMER_DELIVER_MS", at_ms))
    world.send(producer, "5", prepare=lambda message: LIB.SetDelayTimeLevel(message, 2))

    def listener(message):
        came[int(LIB.GetMessageBody(message))] = time.time() - begin
        return CONSUMED

    world.consume(["0", "3", "4", "5"], listener=listener)
    if any(after < seconds for seconds, after in came.items()):
        raise Failed(f"too early, by the seconds asked for: {came}")


def transactions(world):
    """The last two transactions end through transaction checks. The one that is rolled back is checked first."""
    decisions = {"commit": COMMIT, "rollback": ROLLBACK, "asked-rollback": UNKNOWN, "asked-commit": UNKNOWN}
    check = DECIDER(lambda _producer, message, _data: decisions.get(LIB.GetMessageBody(message).decode().partition("-")[2], UNKNOWN))
    producer = world.producer(check)
    for body, decision in decisions.items():
        decide = DECIDER(lambda *_arguments, decision=decision: decision)
        world.send(producer, body, call=lambda producer, message, result, decide=decide: LIB.SendMessageTransaction(
            producer, message, decide, None, result))
    world.consume(["commit", "asked-commit"])


def send_back(world):
    """The library sends a failed message back to its store host. Needs a broker with short delay levels."""
    world.send(world.producer(), "again")
    world.consume(["again"] * 2, listener=lambda message: CONSUMED if LIB.GetMessageReconsumeTimes(message) else CONSUME_LATER)


# These run only if they are named.
OPTIONAL = [send_back]
SCENARIOS = [transactions] if hasattr(LIB, "CreateTransactionProducer") else [sync, oneway, compressed, tags, pull, delays]


def run(scenario, namesrv):
    begin = time.time()
    world = World(namesrv, scenario.__name__)
    try:
        scenario(world)
        print(f"PASS cpp_{scenario.__name__} ({int((time.time() - begin) * 1000)})", flush=True)
        return True
    except Exception as e:  # a failed scenario must not stop the others
        print(f"FAIL cpp_{scenario.__name__}: {type(e).__name__} {' '.join(str(e).split())}", flush=True)
        return False
    finally:
        world.close()


def main():
    arguments, namesrv, names = sys.argv[1:], None, []
    while arguments:
        argument = arguments.pop(0)
        if argument == "--namesrv" and arguments:
            namesrv = arguments.pop(0)
        else:
            names.append(argument)
    if not namesrv:
        print(__doc__, file=sys.stderr)
        sys.exit(2)
    begin = time.time()
    chosen = [s for s in SCENARIOS + OPTIONAL if s.__name__ in names] if names else SCENARIOS
    results = [False] * len(chosen)

    def lane(i):
        results[i] = run(chosen[i], namesrv)

    lanes = [threading.Thread(target=lane, args=(i,)) for i in range(len(chosen))]
    for one in lanes:
        one.start()
    for one in lanes:
        one.join()
    passed = sum(results)
    print(f"TOTAL passed={passed} failed={len(results) - passed} ms={int((time.time() - begin) * 1000)}", flush=True)
    # The library's threads may outlive its shutdown and crash during interpreter teardown, so skip the teardown.
    os._exit(0 if passed == len(results) and passed > 0 else 1)


if __name__ == "__main__":
    main()
