"""An S3 store that, like Garage, ignores If-None-Match and reports the deletion of a missing key."""

import re
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qs, urlsplit

objects: dict[str, bytes] = {}


class Handler(BaseHTTPRequestHandler):
    def reply(self, status: int, content: bytes = b"") -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(content)))
        self.send_header("ETag", '"0"')
        self.send_header("Last-Modified", self.date_time_string())
        self.end_headers()
        self.wfile.write(content)

    def serve(self) -> None:
        url = urlsplit(self.path)
        key = url.path.removeprefix("/bucket").lstrip("/")
        content = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        rows = ""
        if self.command == "PUT":
            objects[key] = content
            self.reply(200)
        elif self.command == "GET" and key:
            self.reply(200 if key in objects else 404, objects.get(key, b""))
        elif self.command == "GET":
            for name in sorted(objects):
                if name.startswith(parse_qs(url.query).get("prefix", [""])[0]):
                    rows += f"<Contents><Key>{name}</Key><Size>{len(objects[name])}</Size>"
                    rows += "<LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            self.reply(200, f"<ListBucketResult>{rows}</ListBucketResult>".encode())
        elif key:
            self.reply(400, b"<Error><Code>NotImplemented</Code></Error>")
        else:
            for name in re.findall("<Key>(.*?)</Key>", content.decode()):
                if objects.pop(name, None) is None:
                    rows += f"<Error><Key>{name}</Key><Code>NoSuchKey</Code><Message>none</Message></Error>"
                else:
                    rows += f"<Deleted><Key>{name}</Key></Deleted>"
            self.reply(200, f"<DeleteResult>{rows}</DeleteResult>".encode())

    do_GET = do_PUT = do_POST = serve


HTTPServer(("10.0.0.254", 3900), Handler).serve_forever()
