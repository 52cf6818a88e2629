"""The gRPC client for Python in a broadcasting group: where it starts, and what doctor reports about a shared ID.

broadcasting.py HOST:PORT MQADMIN NAMESRV, with the topics prices and stock, and the broadcasting group caches.
"""

import os
import subprocess
import sys
import time

from clients import LIMIT, send
from rocketmq import ClientConfiguration, Credentials, FilterExpression, SimpleConsumer

TOPICS = ["prices", "stock"]
SHARED_ID = "node@1#0"


def receives_what_follows(configuration: ClientConfiguration, consumer: SimpleConsumer, label: str) -> None:
    expected = {f"{label} {topic}" for topic in TOPICS}
    for topic in TOPICS:
        send(configuration, topic, [f"{label} {topic}"])
    got, end = set(), time.monotonic() + LIMIT
    while not expected <= got and time.monotonic() < end:
        got.update(message.body.decode() for message in consumer.receive(16, 120) or [])
    assert got == expected, got
    print(f"PASS a client starts at its {label} (0)")


def doctor() -> str:
    return subprocess.run([sys.argv[2], "doctor", "-n", sys.argv[3]], capture_output=True, text=True, check=False).stdout


def main() -> None:
    configuration = ClientConfiguration(sys.argv[1], Credentials(), request_timeout=LIMIT)
    configured = SimpleConsumer(configuration, "caches", {topic: FilterExpression() for topic in TOPICS}, await_duration=5)
    configured.startup()
    receives_what_follows(configuration, configured, "startup")

    empty = SimpleConsumer(configuration, "caches", await_duration=5)
    empty.startup()
    for topic in TOPICS:
        empty.subscribe(topic)
    receives_what_follows(configuration, empty, "subscription")

    assert "share the ID" not in doctor()
    # Channels to one address would share a connection.
    endpoints = [sys.argv[1], sys.argv[1].replace("127.0.0.1", "localhost")]
    twins = [SimpleConsumer(ClientConfiguration(one, Credentials()), "caches", {"prices": FilterExpression()}) for one in endpoints]
    for twin in twins:
        vars(twin)["_Client__client_id"] = SHARED_ID
        twin.startup()
    end = time.monotonic() + LIMIT
    while f"share the ID {SHARED_ID}," not in (report := doctor()):
        assert time.monotonic() < end, report
        time.sleep(0.5)
    print("PASS doctor names a shared ID (0)")
    print("TOTAL passed=3 failed=0 ms=0", flush=True)
    # A shutdown would wait for the clients' long polls.
    os._exit(0)


if __name__ == "__main__":
    main()
