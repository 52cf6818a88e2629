"""The input and output of the Python drivers. tests/src/harness/driver.rs describes them."""

import functools
import itertools
import os
import sys
import threading
from concurrent.futures import Future, ThreadPoolExecutor

VERDICTS = {}
DELIVERIES = itertools.count()
OUTPUT = threading.Lock()


def report(*words):
    with OUTPUT:
        print(" ".join(words).replace("\n", " "), flush=True)


def is_accepted(name, body):
    """Reports a delivery, and waits until the test has accepted or failed it."""
    number = str(next(DELIVERIES))
    verdict = VERDICTS[number] = Future()
    report("GOT", name, number, body.decode(errors="replace"))
    return verdict.result()


def run(producer, send, consume):
    """Serves the input with a client's functions. `send` returns the message's ID."""
    producer_for, consumers = functools.cache(producer), []

    def execute(command, name, server, topic, *rest):
        try:
            if command == "send":
                tag, body = rest
                report("DONE", name, send(producer_for(server), topic, tag, body.encode()))
            else:
                group, model = rest
                consumers.append(consume(name, server, topic, group, model == "BROADCASTING"))
                report("DONE", name)
        except Exception as error:
            report("ERROR", name, repr(error))

    commands = ThreadPoolExecutor(1)
    for line in sys.stdin:
        match line.split():
            case [verdict, number]:
                VERDICTS.pop(number).set_result(verdict == "accept")
            case words:
                commands.submit(execute, *words)
    # The client's threads would keep the interpreter running.
    os._exit(0)
