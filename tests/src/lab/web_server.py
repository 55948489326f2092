"""Serves a directory on port 8099 of a host of the lab, with ETags and ranges, and logs each answer.

A second file makes the server misbehave for FILE:
  FILE.hold      an answer from the first byte stops half-way until this file is gone
  FILE.cut       the next answer breaks off half-way
  FILE.short     answers have half of the file, and claim that it is all
  FILE.redirect  answers lead to the URL in this file
"""

import hashlib
import os
import sys
import time
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path


class Handler(SimpleHTTPRequestHandler):
    def log_request(self, code="-", size="-"):
        sys.stderr.write(f"GET {self.path} {int(code)} {self.headers.get('Range', '')}\n")

    def begin(self, status, headers):
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()

    def do_GET(self):
        file = Path(self.translate_path(self.path))
        hold, cut, short, redirect = (Path(f"{file}.{fault}") for fault in ("hold", "cut", "short", "redirect"))
        if redirect.exists():
            return self.begin(302, {"Location": redirect.read_text().strip()})
        if not file.is_file():
            return super().do_GET()
        data = file.read_bytes()
        tag = f'"{hashlib.sha256(data).hexdigest()}"'
        if self.headers["If-None-Match"] == tag:
            return self.begin(304, {"ETag": tag})
        if short.exists():
            data = data[: len(data) // 2]
        start = int(self.headers.get("Range", "0").strip("bytes=-"))
        headers = {"ETag": tag, "Content-Length": len(data) - start}
        if start:
            headers["Content-Range"] = f"bytes {start}-{len(data) - 1}/{len(data)}"
        self.begin(206 if start else 200, headers)
        middle = (start + len(data)) // 2
        self.wfile.write(data[start:middle])
        if cut.exists():
            return cut.unlink()
        while hold.exists() and not start:
            time.sleep(0.05)
        self.wfile.write(data[middle:])


os.chdir(sys.argv[1])
ThreadingHTTPServer(("", 8099), Handler).serve_forever()
