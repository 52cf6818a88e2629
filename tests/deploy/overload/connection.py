"""The part that the remoting and gRPC clients share: concurrent requests on one connection to this host."""

import asyncio
import os
import socket
import ssl
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Any, Self

HOST = "127.0.0.1"
# No popped message is redelivered during a test.
INVISIBLE_SECONDS = 3600
# The kernel limits the socket memory of the whole host, which thousands of clients must not use up.
SEND_BUFFER_BYTES = 64 << 10
# Stretches the pauses under emulation. Otherwise this process falls so far behind that servers close its connections.
SLOWDOWN = int(os.environ.get("SLOWDOWN", "1"))
TRICKLE_INTERVAL_SECONDS = 0.5 * SLOWDOWN
DISCONNECTED = (ConnectionError, TimeoutError, EOFError, ssl.SSLError)


class Failure(Exception):
    """A check of the test failed."""


class Refused(Exception):
    """The server responded without a result."""

    def __init__(self, code: str, is_retryable: bool, remark: str = "") -> None:
        super().__init__(f"{code} {remark}")
        self.code, self.is_retryable = code, is_retryable


class Connection(ABC):
    def __init__(self, port: int, tls: ssl.SSLContext | None = None) -> None:
        self.port, self.tls = port, tls
        self.pending: dict[int, asyncio.Future[Any]] = {}

    async def __aenter__(self) -> Self:
        self.reader, self.writer = await asyncio.open_connection(HOST, self.port, ssl=self.tls)
        self.socket = self.writer.get_extra_info("socket")
        if not self.socket or self.socket.fileno() < 0:
            raise ConnectionResetError
        self.is_open = True
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SEND_BUFFER_BYTES)
        self.reading = asyncio.create_task(self._read())
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.reading.cancel()
        if self.is_open:
            self.is_open = False
            self.writer.transport.abort()
        for request_id in list(self.pending):
            self.complete(request_id, None)

    @abstractmethod
    async def fetch(self, group: str, topic: str, queue: int, queue_offset: int) -> None:
        """Reads one message."""

    @abstractmethod
    async def pop(self, group: str, topic: str) -> int:
        """Pops up to 32 messages, and returns their number."""

    @abstractmethod
    async def upload(self, topic: str, queue: int, label: bytes, zeros: int, step_bytes: int) -> None:
        """Sends a message slowly. Its body is the label, followed by zeros."""

    @abstractmethod
    async def read_frame(self) -> None:
        """Reads one frame, and calls `complete` if it ends a response."""

    async def freeze(self) -> None:
        """Stops reading. Returns when the server has closed the connection."""
        self.reading.cancel()
        established = b"\x01"
        while self.socket.fileno() >= 0 and self.socket.getsockopt(socket.SOL_TCP, socket.TCP_INFO, 1) == established:
            await asyncio.sleep(1)

    def write(self, data: bytes) -> None:
        if not self.is_open:
            raise ConnectionResetError
        self.writer.write(data)

    def expect(self, request_id: int) -> asyncio.Future[Any]:
        """The result is the response, or None if the connection was closed."""
        self.pending[request_id] = asyncio.get_running_loop().create_future()
        return self.pending[request_id]

    def complete(self, request_id: int, response: object) -> None:
        future = self.pending.pop(request_id, None)
        if future and not future.done():
            future.set_result(response)

    async def trickle(self, zeros: int, step_bytes: int) -> AsyncIterator[bytes]:
        for left in range(zeros, 0, -step_bytes):
            yield bytes(min(left, step_bytes))
            await self.writer.drain()
            await asyncio.sleep(TRICKLE_INTERVAL_SECONDS)

    async def _read(self) -> None:
        with suppress(*DISCONNECTED):
            while True:
                await self.read_frame()
        self.close()
