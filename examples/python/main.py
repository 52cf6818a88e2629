"""Sends one message over gRPC and receives it with a simple consumer."""

import os
import time

from rocketmq import ClientConfiguration, Credentials, FilterExpression, Message, Producer, SimpleConsumer

TOPIC = "orders"
TAG = "python"
GROUP = "example-python"


def send(configuration: ClientConfiguration) -> str:
    """Returns the id of the message."""
    producer = Producer(configuration, (TOPIC,))
    producer.startup()
    try:
        message = Message()
        message.topic = TOPIC
        message.tag = TAG
        message.body = b"Hello from Python"
        message_id: str = producer.send(message).message_id
        print("sent:", message_id)
        return message_id
    finally:
        producer.shutdown()


def receive(configuration: ClientConfiguration, message_id: str) -> None:
    """Consumes until the message with this id arrives."""
    consumer = SimpleConsumer(configuration, GROUP, {TOPIC: FilterExpression(TAG)}, await_duration=5)
    consumer.startup()
    try:
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            # A message that is not acknowledged within the invisible duration (seconds) is redelivered.
            messages = consumer.receive(max_message_num=16, invisible_duration=15)
            for message in messages:
                print("received:", message.body.decode())
                consumer.ack(message)
            if any(message.message_id == message_id for message in messages):
                return
        raise TimeoutError("the message did not arrive within 60 seconds")
    finally:
        consumer.shutdown()


def main() -> None:
    # Requests are not signed if the credentials are empty.
    credentials = Credentials(os.getenv("RINGMQ_ACCESS_KEY", ""), os.getenv("RINGMQ_SECRET_KEY", ""))
    configuration = ClientConfiguration(os.getenv("RINGMQ_ENDPOINTS", "127.0.0.1:8081"), credentials)
    receive(configuration, send(configuration))


if __name__ == "__main__":
    main()
