"""The driver of the PyPI package rocketmq-python-client."""

import driver
from rocketmq import (
    ClientConfiguration,
    ConsumeResult,
    Credentials,
    FilterExpression,
    Message,
    MessageListener,
    Producer,
    PushConsumer,
)


class Listener(MessageListener):
    def __init__(self, name):
        self.name = name

    def consume(self, message):
        return ConsumeResult.SUCCESS if driver.is_accepted(self.name, message.body) else ConsumeResult.FAILURE


def configuration(server):
    return ClientConfiguration(server, Credentials(), request_timeout=30)


def start_producer(server):
    producer = Producer(configuration(server))
    producer.startup()
    return producer


def send(producer, topic, tag, body):
    message = Message()
    message.topic, message.tag, message.body = topic, tag, body
    return producer.send(message).message_id


def consume(name, server, topic, group, _broadcasts):
    consumer = PushConsumer(configuration(server), group, Listener(name), {topic: FilterExpression("*")})
    consumer.startup()
    return consumer


driver.run(start_producer, send, consume)
