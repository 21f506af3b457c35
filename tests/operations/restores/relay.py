"""relay.py FOLDER: passes connections from port 9000 to the store at port 9001, and can hold requests up.

While the file FOLDER/hold has a pattern, the requests that match it wait, and FOLDER/held appears. When the file is
emptied, they go on. When it is removed, they are lost.

While the file FOLDER/requests exists, each request adds a line to it: its method, its target and the size of its body.
"""

import asyncio
import re
import sys
from contextlib import closing, suppress
from pathlib import Path

HOLD, HELD, REQUESTS = (Path(sys.argv[1], name) for name in ("hold", "held", "requests"))


def count(piece: bytes) -> None:
    """A client waits for each answer, so a request begins a piece."""
    head = piece.partition(b"\r\n\r\n")[0]
    if REQUESTS.exists() and (request := re.match(rb"([A-Z]+ \S+) HTTP/1\.1\r\n", head)):
        length = re.search(rb"\ncontent-length: (\d+)", head, re.IGNORECASE)
        with REQUESTS.open("ab") as log:
            log.write(b"%s %s\n" % (request[1], length[1] if length else b"0"))


def is_held(piece: bytes) -> bool:
    pattern = HOLD.read_bytes()
    return bool(pattern and re.search(pattern, piece))


async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter, may_hold: bool) -> None:
    with closing(sink), suppress(ConnectionError, FileNotFoundError):
        while piece := await source.read(1 << 20):
            if may_hold and HOLD.exists() and is_held(piece):
                HELD.touch()
                while is_held(piece):
                    await asyncio.sleep(0.05)
            count(piece)
            sink.write(piece)
            await sink.drain()


async def relay(requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
    answers, store = await asyncio.open_connection("127.0.0.1", 9001)
    await asyncio.gather(copy(requests, store, True), copy(answers, client, False))


async def main() -> None:
    server = await asyncio.start_server(relay, "10.0.0.254", 9000)
    await server.serve_forever()


asyncio.run(main())
