"""A reader's connection, which also returns the responses that are not a success."""

import json
import struct
from collections.abc import Iterator
from typing import NamedTuple

from remoting import MAX_OFFSET, OPAQUES, PULL, Remoting, bodies_of

SEARCH_OFFSET, MIN_OFFSET, SEND_BACK = 29, 31, 36
FOUND, NOT_FOUND, OFFSET_MOVED = 0, 19, 21
# The group of Apache's mqadmin and Dashboard.
TOOLS = "TOOLS_CONSUMER"


class Message(NamedTuple):
    label: str
    queue_offset: int
    physical_offset: int
    # The IPv4 address and port with which an offset message ID begins.
    store_host: bytes

    def offset_id(self, bits: int = 64) -> str:
        return f"{self.store_host.hex()}{self.physical_offset % (1 << bits):016x}".upper()


class Pulled(NamedTuple):
    code: int
    messages: list[Message]
    # None after an error.
    next_offset: int | None


class Session(Remoting):
    async def request(self, code: int, language: str = "JAVA", **fields: object) -> tuple[int, dict[str, str], bytes]:
        opaque = next(OPAQUES)
        header = json.dumps({"code": code, "language": language, "version": 513, "opaque": opaque, "flag": 0,
                             "extFields": {name: str(value) for name, value in fields.items()}}).encode()
        self.write(struct.pack(">II", 4 + len(header), len(header)) + header)
        if not (response := await self.expect(opaque)):
            raise ConnectionResetError
        return response[0]["code"], response[0].get("extFields", {}), response[1]

    async def read(self, group: str, topic: str, queue: int, queue_offset: int | str, count: int = 16) -> Pulled:
        code, fields, body = await self.request(
            PULL, consumerGroup=group, topic=topic, queueId=queue, queueOffset=queue_offset, maxMsgNums=count,
            sysFlag=4, commitOffset=0, suspendTimeoutMillis=0, subscription="*", subVersion=0, expressionType="TAG")
        next_offset = fields.get("nextBeginOffset")
        return Pulled(code, list(decode(body)), None if next_offset is None else int(next_offset))

    async def offset(self, code: int, topic: str, queue: int, **fields: object) -> int:
        return int((await self.call(code, b"", topic=topic, queueId=queue, **fields)).fields["offset"])

    async def bounds(self, topic: str, queue: int) -> range:
        return range(await self.offset(MIN_OFFSET, topic, queue), await self.offset(MAX_OFFSET, topic, queue))


def decode(messages: bytes) -> Iterator[Message]:
    position = 0
    for body in bodies_of(messages):
        size, queue_offset, physical_offset, store_host = struct.unpack_from(">I16xqq28x8s", messages, position)
        yield Message(body.decode(), queue_offset, physical_offset, store_host)
        position += size
