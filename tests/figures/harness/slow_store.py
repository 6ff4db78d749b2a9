"""A store that speaks enough of S3 for tiers, and answers each request late. It checks nothing and syncs nothing, so it takes little CPU.

    slow_store.py PORT FOLDER SECONDS

`GET /served` tells how many bytes of objects it has sent.
"""
import os, re, shutil, sys, threading, time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, quote, unquote, urlsplit

DATE = "Thu, 01 Jan 2026 00:00:00 GMT"


class Server(ThreadingHTTPServer):
    request_queue_size = 1024
    folder = Path()
    delay = 0.0
    served = 0


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_: object) -> None:
        pass

    def handle(self) -> None:
        with suppress(ConnectionError):
            super().handle()

    def file(self) -> Path:
        """All objects are in one folder."""
        return Server.folder / quote(unquote(urlsplit(self.path).path.split("/", 2)[2]), safe="")

    def answer(self, status: int, body: bytes = b"", length: int | None = None, **headers: str) -> None:
        time.sleep(Server.delay)
        self.send_response_only(status)
        for name, value in {"content-length": len(body) if length is None else length, "etag": '"0"', "last-modified": DATE, **headers}.items():
            self.send_header(name.replace("_", "-"), str(value))
        self.end_headers()
        self.wfile.write(body)

    def do_PUT(self) -> None:
        left = int(self.headers["content-length"])
        partial = Server.folder.parent / f"partial-{threading.get_ident()}"
        with open(partial, "wb", buffering=0) as out:
            while left:
                if not (piece := self.rfile.read(min(left, 1 << 20))):
                    raise ConnectionError
                left -= out.write(piece)
        if "if-none-match" in self.headers and self.file().exists():
            return self.answer(412)
        shutil.move(partial, self.file())
        self.answer(200)

    def do_DELETE(self) -> None:
        self.file().unlink(missing_ok=True)
        self.answer(204)

    def do_GET(self) -> None:
        query = parse_qs(urlsplit(self.path).query)
        if self.path == "/served":
            return self.answer(200, str(Server.served).encode())
        if "list-type" in query:
            return self.answer(200, listing(query.get("prefix", [""])[0]))
        try:
            content = open(self.file(), "rb")
        except FileNotFoundError:
            return self.answer(404, b"<Error><Code>NoSuchKey</Code></Error>")
        with content:
            size = os.fstat(content.fileno()).st_size
            begin, end = 0, size
            if wanted := re.fullmatch(r"bytes=(\d+)-(\d+)", self.headers.get("range", "")):
                begin, end = int(wanted[1]), min(int(wanted[2]) + 1, size)
                self.answer(206, length=end - begin, content_range=f"bytes {begin}-{end - 1}/{size}")
            else:
                self.answer(200, length=size)
            if size:
                Server.served += self.connection.sendfile(content, begin, end - begin)


def listing(prefix: str) -> bytes:
    entries = []
    for file in sorted(Server.folder.iterdir()):
        with suppress(FileNotFoundError):
            if (key := unquote(file.name)).startswith(prefix):
                entries.append(f"<Contents><Key>{key}</Key><Size>{file.stat().st_size}</Size>"
                               "<LastModified>2026-01-01T00:00:00Z</LastModified></Contents>")
    return f"<ListBucketResult>{''.join(entries)}</ListBucketResult>".encode()


if __name__ == "__main__":
    Server.folder, Server.delay = Path(sys.argv[2], "objects"), float(sys.argv[3])
    Server.folder.mkdir(parents=True)
    Server(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
