"""receiver.py ADDRESS PORT FOLDER: takes a cluster's messages and heartbeats.

Appends each accepted message to FOLDER/messages, and a line for each call to FOLDER/calls. FOLDER/mood says how it
answers a message: `accept`, `hang` or `429`. With `forget`, it knows no check, and says so as hc-ping.com does.
"""

import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

address, port, folder = sys.argv[1], int(sys.argv[2]), Path(sys.argv[3])


def append(name: str, line: str) -> None:
    with (folder / name).open("a") as file:
        file.write(line + "\n")


class Receiver(BaseHTTPRequestHandler):
    def answer(self, code: int, text: bytes = b"") -> None:
        self.send_response(code)
        if code == 429:
            self.send_header("Retry-After", "20")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def do_GET(self) -> None:
        append("calls", f"{int(time.time())} heartbeat")
        forgets = (folder / "mood").read_text().strip() == "forget"
        self.answer(200, b"OK (not found)" if forgets else b"OK")

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        mood = (folder / "mood").read_text().strip()
        append("calls", f"{int(time.time())} {mood}")
        if mood == "hang":
            time.sleep(60)
        elif mood == "429":
            self.answer(429)
        else:
            append("messages", body)
            self.answer(204)

    def log_message(self, format: str, *args: object) -> None:
        pass


ThreadingHTTPServer((address, port), Receiver).serve_forever()
