"""front.py ADDRESS CERTIFICATE KEY NAME=URL…: serves TLS on port 443, and passes each name's connections to its URL."""

import asyncio
import ssl
import sys
from contextlib import closing, suppress
from urllib.parse import urlsplit
from weakref import WeakKeyDictionary

ADDRESS, CERTIFICATE, KEY, *ROUTES = sys.argv[1:]
SERVERS = dict(route.split("=") for route in ROUTES)
names: WeakKeyDictionary[ssl.SSLObject, str] = WeakKeyDictionary()


async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
    with closing(sink), suppress(OSError):
        while piece := await source.read(1 << 20):
            # The only path that Let's Encrypt's clients know beforehand is another one at Pebble.
            sink.write(piece.replace(b"GET /directory HTTP/", b"GET /dir HTTP/"))
            await sink.drain()


async def relay(requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
    url = urlsplit(SERVERS[names[client.get_extra_info("ssl_object")]])
    tls = ssl.create_default_context(cafile=CERTIFICATE) if url.scheme == "https" else None
    answers, server = await asyncio.open_connection(url.hostname, url.port, ssl=tls)
    await asyncio.gather(copy(requests, server), copy(answers, client))


async def main() -> None:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(CERTIFICATE, KEY)
    tls.sni_callback = lambda connection, name, _: names.update({connection: name})
    server = await asyncio.start_server(relay, ADDRESS, 443, ssl=tls)
    await server.serve_forever()


asyncio.run(main())
