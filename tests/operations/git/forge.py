"""forge.py FOLDER ADDRESS: serves `git archive` of FOLDER/repository by HTTPS on port 3000, as a private repository."""

import ssl
import subprocess
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

FOLDER = Path(sys.argv[1])


def git(*arguments: str) -> bytes:
    return subprocess.check_output(["git", "-C", FOLDER / "repository", *arguments])


class Forge(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        commit = git("rev-parse", "main").decode().strip()
        if (FOLDER / "forge-is-down").exists():
            self.send_error(502)
        elif self.headers["Authorization"] != "Bearer " + (FOLDER / "git-token").read_text().strip():
            self.send_error(404)
        elif self.headers["If-None-Match"] == f'"{commit}"':
            self.send_response(304)
            self.end_headers()
        else:
            archive = git("archive", "--format=tar.gz", f"--prefix=me-infra-{commit[:7]}/", commit)
            self.send_response(200)
            self.send_header("ETag", f'"{commit}"')
            self.send_header("Content-Length", str(len(archive)))
            self.end_headers()
            self.wfile.write(archive)


context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(FOLDER / "forge.crt", FOLDER / "forge.key")
server = ThreadingHTTPServer((sys.argv[2], 3000), Forge)
server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()
