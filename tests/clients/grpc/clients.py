"""Sends and receives with RocketMQ's gRPC client for Python, from the PyPI package rocketmq-python-client.

clients.py --endpoints HOST:PORT --prefix NAME
The topics NAME_python, NAME_python_push and NAME_python_transaction must exist.
Prints "PASS name (ms)" or "FAIL name: reason" per scenario, then "TOTAL passed=N failed=M ms=T".
Exits with status 1 if any scenario failed.
"""

import argparse
import os
import queue
import sys
import time

from rocketmq import (
    ClientConfiguration,
    ConsumeResult,
    Credentials,
    FilterExpression,
    Message,
    MessageListener,
    Producer,
    PushConsumer,
    SimpleConsumer,
    TransactionChecker,
    TransactionResolution,
)

LIMIT = 40
# The CRC32 of these bodies is FEDCBA98, 00000ABC and 0. A push consumer discards a body whose digest has another format.
CRC_BODIES = ["high342PspE", "small101uMJM", "zero766lgAg"]


def message(topic, text):
    made = Message()
    made.topic = topic
    made.body = text.encode()
    made.tag = "t"
    made.keys = text
    return made


def send(configuration, topic, texts):
    producer = Producer(configuration, (topic,))
    producer.startup()
    try:
        for text in texts:
            producer.send(message(topic, text))
    finally:
        producer.shutdown()


def simple(configuration, topic):
    """Each message is received once, and is not redelivered after its acknowledgement."""
    consumer = SimpleConsumer(configuration, topic + "_group", {topic: FilterExpression("t")}, await_duration=5)
    consumer.startup()
    try:
        consumer.receive(1, 120)
        expected = [f"m{i}" for i in range(10)]
        send(configuration, topic, expected)
        got, end = [], time.monotonic() + LIMIT
        while len(got) < len(expected) and time.monotonic() < end:
            for one in consumer.receive(16, 120):
                got.append(one.body.decode())
                consumer.ack(one)
        assert sorted(got) == sorted(expected), f"expected {expected}, got {got}"
    finally:
        consumer.shutdown()


class Listener(MessageListener):
    def __init__(self):
        self.got = queue.Queue()

    def consume(self, message):
        self.got.put(message.body.decode())
        return ConsumeResult.SUCCESS


def push(configuration, topic):
    """A listener receives the sent messages."""
    listener = Listener()
    consumer = PushConsumer(configuration, topic + "_group", listener, {topic: FilterExpression("*")})
    consumer.startup()
    try:
        send(configuration, topic, CRC_BODIES)
        got = sorted(listener.got.get(timeout=LIMIT) for _ in range(3))
        assert got == CRC_BODIES, f"got {got}"
    finally:
        consumer.shutdown()


class Checker(TransactionChecker):
    def check(self, message):
        return TransactionResolution.COMMIT if message.body == b"forgotten" else TransactionResolution.ROLLBACK


def transaction(configuration, topic):
    """Committed messages are delivered, also after a transaction check. Rolled-back messages are not."""
    listener = Listener()
    consumer = PushConsumer(configuration, topic + "_group", listener, {topic: FilterExpression("*")})
    producer = Producer(configuration, (topic,), checker=Checker())
    consumer.startup()
    producer.startup()
    try:
        for text in ("committed", "rolled back", "forgotten"):
            half = producer.begin_transaction()
            producer.send(message(topic, text), half)
            if text == "committed":
                half.commit()
            elif text == "rolled back":
                half.rollback()
        got = sorted(listener.got.get(timeout=LIMIT) for _ in range(2))
        assert got == ["committed", "forgotten"], f"got {got}"
    finally:
        producer.shutdown()
        consumer.shutdown()


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--endpoints", required=True)
    parser.add_argument("--prefix", default="grpc")
    options = parser.parse_args()
    keys = [os.environ[name] for name in ("RINGMQ_ACCESS_KEY", "RINGMQ_SECRET_KEY") if name in os.environ]
    configuration = ClientConfiguration(options.endpoints, Credentials(*keys), request_timeout=LIMIT)
    begin, passed, failed = time.monotonic(), 0, 0
    for name, scenario, topic in [("python_simple", simple, "python"), ("python_push", push, "python_push"),
                                  ("python_transaction", transaction, "python_transaction")]:
        start = time.monotonic()
        try:
            scenario(configuration, f"{options.prefix}_{topic}")
            print(f"PASS {name} ({(time.monotonic() - start) * 1000:.0f})", flush=True)
            passed += 1
        except Exception as error:
            print(f"FAIL {name}: {' '.join(repr(error).split())}", flush=True)
            failed += 1
    print(f"TOTAL passed={passed} failed={failed} ms={(time.monotonic() - begin) * 1000:.0f}", flush=True)
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
