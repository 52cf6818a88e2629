"""A minimal gRPC client. It does not decode HPACK, and relies on the proxy writing `grpc-status` as a literal."""

import asyncio
import itertools
import re
import struct
import uuid
from collections import Counter, defaultdict
from typing import Self

from connection import HOST, INVISIBLE_SECONDS, Connection, Refused
from protobuf import decode, nested, number

DATA, HEADERS, RST_STREAM, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 3, 4, 6, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
INITIAL_WINDOW_SIZE, REFUSED_STREAM = 4, 7
DEFAULT_WINDOW, LARGE_WINDOW, FRAME_BYTES_MAX = 65535, 1 << 30, 16384
OK, RESOURCE_EXHAUSTED = 20000, 8
# The proxy reports POLLING_TIMEOUT as MESSAGE_NOT_FOUND.
RETRYABLE = {40401: "MESSAGE_NOT_FOUND", 42900: "TOO_MANY_REQUESTS"}
STATUS_KEY, MESSAGE_KEY = nested(1)[0], nested(2)[0]


class Grpc(Connection):
    def __init__(self, port: int, broker_name: str) -> None:
        super().__init__(port)
        self.broker_name, self.client_id = broker_name, uuid.uuid4().hex
        self.streams = itertools.count(1, 2)
        self.received: defaultdict[int, bytearray] = defaultdict(bytearray)
        self.unconfirmed_bytes = 0
        self.stream_window = DEFAULT_WINDOW
        # Granted minus sent bytes, by stream. Stream 0 is the connection.
        self.credit: Counter[int] = Counter()

    async def __aenter__(self) -> Self:
        await super().__aenter__()
        self.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self._frame(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, LARGE_WINDOW))
        self._frame(WINDOW_UPDATE, 0, 0, LARGE_WINDOW.to_bytes(4))
        return self

    async def fetch(self, group: str, topic: str, queue: int, queue_offset: int) -> None:
        """gRPC consumers always pop, so the broker chooses the message."""
        await self.pop(group, topic, 1)

    async def pop(self, group: str, topic: str, count: int = 32) -> int:
        return len(await self.receive(group, topic, count, 5))

    async def receive(self, group: str, topic: str, count: int, polling_seconds: int) -> list[memoryview]:
        queue = nested(2, resource(topic), nested(4, nested(1, self.broker_name.encode())))
        all_tags = nested(3, number(1, 1), nested(2, b"*"))
        invisible, polling = nested(5, number(1, INVISIBLE_SECONDS)), nested(7, number(1, polling_seconds))
        request = resource(group) + queue + all_tags + number(4, count) + invisible + polling
        if popped := await self._call("ReceiveMessage", request):
            return popped
        raise Refused("no messages", True)

    async def acknowledge(self, group: str, topic: str, message: memoryview) -> None:
        properties = decode(decode(message)[3])
        entry = nested(3, nested(1, properties[3]), nested(2, properties[12]))
        await self._call("AckMessage", resource(group) + nested(2, nested(2, topic.encode())) + entry)

    async def upload(self, topic: str, queue: int, label: bytes, zeros: int, step_bytes: int) -> None:
        message_id, identity_encoding, normal_type = nested(3, uuid.uuid4().hex.encode()), number(5, 1), number(6, 1)
        properties, body = nested(3, message_id, identity_encoding, normal_type), nested(4, label, later_bytes=zeros)
        request = nested(1, resource(topic), properties, body, later_bytes=zeros)
        await self._call("SendMessage", request, zeros, step_bytes)

    async def read_frame(self) -> None:
        length, kind, flags, stream = struct.unpack(">3sBBI", await self.reader.readexactly(9))
        payload = await self.reader.readexactly(int.from_bytes(length))
        if kind == DATA:
            self.received[stream] += payload
            self.unconfirmed_bytes += len(payload)
            if self.unconfirmed_bytes > LARGE_WINDOW // 2:
                self._frame(WINDOW_UPDATE, 0, 0, self.unconfirmed_bytes.to_bytes(4))
                self.unconfirmed_bytes = 0
        elif kind == HEADERS and flags & END_STREAM:
            self.complete(stream, outcome_of(memoryview(self.received.pop(stream, b"")), payload))
        elif kind == RST_STREAM:
            code = int.from_bytes(payload)
            self.complete(stream, Refused(f"RST_STREAM {code}", code == REFUSED_STREAM))
        elif kind == WINDOW_UPDATE:
            self.credit[stream] += int.from_bytes(payload)
        elif kind == SETTINGS and not flags & ACK:
            self.stream_window = dict(struct.iter_unpack(">HI", payload)).get(INITIAL_WINDOW_SIZE, self.stream_window)
            self._frame(SETTINGS, ACK, 0, b"")
        elif kind == PING and not flags & ACK:
            self._frame(PING, ACK, 0, payload)

    async def _call(self, method: str, request: bytes, zeros: int = 0, step_bytes: int = 1) -> list[memoryview]:
        headers = {":method": "POST", ":scheme": "http", ":path": f"/apache.rocketmq.v2.MessagingService/{method}",
                   ":authority": HOST, "content-type": "application/grpc", "te": "trailers", "grpc-timeout": "600S",
                   "x-mq-client-id": self.client_id}
        literals = "".join(f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in headers.items())
        stream = next(self.streams)
        self._frame(HEADERS, END_HEADERS, stream, literals.encode())
        response = self.expect(stream)
        await self._data(stream, struct.pack(">xI", len(request) + zeros) + request)
        async for part in self.trickle(zeros, step_bytes):
            await self._data(stream, part)
            if response.done():
                break
        if not response.done():
            self._frame(DATA, END_STREAM, stream, b"")
        outcome = await response
        if isinstance(outcome, list):
            return outcome
        raise outcome or ConnectionResetError

    async def _data(self, stream: int, data: bytes) -> None:
        while data and stream in self.pending:
            window = min(DEFAULT_WINDOW + self.credit[0], self.stream_window + self.credit[stream])
            if window <= 0:
                await asyncio.sleep(0.25)
                continue
            count = min(window, len(data), FRAME_BYTES_MAX)
            self._frame(DATA, 0, stream, data[:count])
            self.credit.subtract({0: count, stream: count})
            data = data[count:]

    def _frame(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        self.write(len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload)


def resource(name: str) -> bytes:
    return nested(1, nested(2, name.encode()))


def outcome_of(responses: memoryview, trailers: bytes) -> list[memoryview] | Refused:
    """Returns the received messages, or the error."""
    if not responses:
        literal = re.search(rb"grpc-status[\x01\x02](\d+)", trailers)
        code = int(literal[1]) if literal else None
        return Refused(f"grpc-status {code}", code == RESOURCE_EXHAUSTED, repr(trailers))
    messages = []
    while responses:
        end = 5 + int.from_bytes(responses[1:5])
        response, responses = responses[5:end], responses[end:]
        if response[0] == MESSAGE_KEY:
            messages.append(decode(response)[2])
        if response[0] == STATUS_KEY and (status := decode(decode(response)[1]))[1] != OK:
            remark = bytes(status.get(2, b"")).decode()
            return Refused(RETRYABLE.get(status[1], f"code {status[1]}"), status[1] in RETRYABLE, remark)
    return messages
