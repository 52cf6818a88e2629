"""The driver of the C++ client, through the C interface that clients.py loads."""

import ctypes

import clients
import driver
from clients import CONSUME_LATER, CONSUMED, LIB, LISTENER, ok

BROADCASTING, CLUSTERING = 0, 1


class Sender(clients.World):
    def __init__(self, server):
        super().__init__(server, "driver_" + server.rpartition(":")[2])
        self.started = self.producer()


def send(sender, topic, tag, body):
    def set_topic(message):
        LIB.SetMessageTopic(ctypes.c_void_p(message), topic.encode())

    return sender.send(sender.started, body.decode(), tag.encode(), set_topic).message_id.decode()


def consume(name, server, topic, group, broadcasts):
    def on_message(_consumer, message):
        return CONSUMED if driver.is_accepted(name, LIB.GetMessageBody(message)) else CONSUME_LATER

    callback, consumer = LISTENER(on_message), LIB.CreatePushConsumer(group.encode())
    LIB.SetPushConsumerNameServerAddress(consumer, server.encode())
    LIB.SetPushConsumerInstanceName(consumer, name.encode())
    LIB.SetPushConsumerMessageModel(ctypes.c_void_p(consumer), BROADCASTING if broadcasts else CLUSTERING)
    LIB.SetPushConsumerThreadCount(consumer, 4)
    ok(LIB.Subscribe(consumer, topic.encode(), b"*"), "subscribe")
    ok(LIB.RegisterMessageCallback(consumer, callback), "listener")
    ok(LIB.StartPushConsumer(consumer), "start of the consumer")
    # The callback must live as long as the consumer.
    return callback


driver.run(Sender, send, consume)
