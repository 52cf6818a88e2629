"""Checks that a receive with an attempt ID returns a lite topic's first message once, although that message wakes the
held pop twice.

lite_attempts.py HOST:PORT, with the parent topic grpc_lite and its group grpc_lite_group.
"""

import sys
import time

from bad_input import Client, expect, message, resource, wanted
from google.protobuf.duration_pb2 import Duration
from rocketmq.grpc_protocol import definition_pb2 as model
from rocketmq.grpc_protocol import service_pb2 as calls

TOPIC, GROUP = "grpc_lite", "grpc_lite_group"


def main() -> None:
    client = Client(sys.argv[1])
    for name in map(str, range(100)):
        subscription = calls.SyncLiteSubscriptionRequest(action=model.LiteSubscriptionAction.PARTIAL_ADD, topic=resource(TOPIC),
                                                         group=resource(GROUP), lite_topic_set=[name])
        expect("subscribing", client.call("SyncLiteSubscription", subscription).status.code, model.Code.OK)
        held = client.call("ReceiveMessage", wanted(TOPIC, GROUP, attempt_id=name, long_polling_timeout=Duration(seconds=20)))
        # The race needs a held pop. If the send comes first, the round passes.
        time.sleep(0.05)
        request = calls.SendMessageRequest(messages=[message(TOPIC, lite_topic=name, message_type=model.MessageType.LITE)])
        expect("sending", client.call("SendMessage", request).status.code, model.Code.OK)
        received = [part.message.system_properties.lite_topic for part in held if part.HasField("message")]
        assert received == [name], received
    print("PASS each message once (0)")
    print("TOTAL passed=1 failed=0 ms=0")


if __name__ == "__main__":
    main()
