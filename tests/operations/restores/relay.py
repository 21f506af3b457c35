"""relay.py FOLDER: passes connections from port 9000 to the store at port 9001, and can hold requests up.

While the file FOLDER/hold has a pattern, the requests that match it wait, and FOLDER/held appears. When the file is
emptied, they go on. When it is removed, they are lost.
"""

import asyncio
import re
import sys
from contextlib import closing, suppress
from pathlib import Path

HOLD, HELD = (Path(sys.argv[1], name) for name in ("hold", "held"))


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
            sink.write(piece)
            await sink.drain()


async def relay(requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
    answers, store = await asyncio.open_connection("127.0.0.1", 9001)
    await asyncio.gather(copy(requests, store, True), copy(answers, client, False))


async def main() -> None:
    server = await asyncio.start_server(relay, "10.0.0.254", 9000)
    await server.serve_forever()


asyncio.run(main())
