"""An S3 that checks signatures and permissions: enough of the protocol to be written to, read from and listed.

It answers as the API reference of Amazon S3 says: GetObject (403 for a missing object without s3:ListBucket), PutObject
(If-None-Match), CompleteMultipartUpload (white space until it is done, errors after status 200), ListObjectsV2 (pages)
and the limits of multipart uploads. Signatures are recomputed as AWS documents them (Signature Version 4).
"""

import hashlib
import hmac
import re
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, quote, unquote, urlsplit

KEY, SECRET = "test-key", "test-secret"
GET, PUT, LIST = "s3:GetObject", "s3:PutObject", "s3:ListBucket"
MAX_PARTS, MIN_PART_BYTES = 10_000, 5 << 20
_PIECE_BYTES = 16 << 10


@dataclass
class ObjectStore:
    """`objects` by "bucket/key". While `broken` is positive, that many requests get a 503."""

    url: str = ""
    objects: dict[str, bytes] = field(default_factory=dict)
    uploads: dict[str, dict[int, bytes]] = field(default_factory=dict)
    broken: int = 0
    allowed: frozenset[str] = frozenset({GET, PUT, LIST})
    """What the key may do."""
    conflicts: int = 0
    """So many conditional writes meet another one that is under way."""
    uplink: float | None = None
    """Bytes a second that arrive, over all connections."""
    completion_seconds: float = 0.0
    """How long it takes to make an object of its parts."""
    failing_completions: int = 0
    """So many completions fail after they were answered with status 200."""
    page: int = 1000
    """Objects in one answer to a list request."""
    part_sizes: list[int] = field(default_factory=list)
    """Of the last upload that was completed."""
    lock: threading.Lock = field(default_factory=threading.Lock)
    _arriving: threading.Lock = field(default_factory=threading.Lock)

    def environment(self, secret: str = SECRET) -> dict[str, str]:
        return {
            "AWS_ACCESS_KEY_ID": KEY,
            "AWS_SECRET_ACCESS_KEY": secret,
            "AWS_ENDPOINT_URL": self.url,
            "AWS_ALLOW_HTTP": "true",
            "AWS_REGION": "us-east-1",
        }


@contextmanager
def serving(host: str = "127.0.0.1") -> Iterator[ObjectStore]:
    """`host`: the address to listen on, and to be reached at."""
    store = ObjectStore()

    class Handler(_Handler):
        objects = store

    server = ThreadingHTTPServer((host, 0), Handler)
    server.daemon_threads = True
    store.url = f"http://{host}:{server.server_address[1]}"
    thread = threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True)
    thread.start()
    try:
        yield store
    finally:
        server.shutdown()
        server.server_close()
        thread.join()


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    objects: ObjectStore

    def do_PUT(self) -> None:
        body = self._body()
        if not self._allowed(PUT, body):
            return
        name, query = self._asked()
        with self.objects.lock:
            if "uploadId" not in query:
                if self._may_write(name):
                    self.objects.objects[name] = body
                    self._answer(200, etag=hashlib.md5(body).hexdigest())
                return
            if int(query["partNumber"]) > MAX_PARTS:
                self._refuse(400, "InvalidArgument", f"Part number must be an integer between 1 and {MAX_PARTS}")
                return
            self.objects.uploads[query["uploadId"]][int(query["partNumber"])] = body
        self._answer(200, etag=hashlib.md5(body).hexdigest())

    def do_POST(self) -> None:
        body = self._body()
        if not self._allowed(PUT, body):
            return
        name, query = self._asked()
        if "uploads" not in query:
            self._complete(name, query["uploadId"], body)
            return
        bucket, _, key = name.partition("/")
        with self.objects.lock:
            upload = f"upload-{len(self.objects.uploads)}"
            self.objects.uploads[upload] = {}
        inner = f"<Bucket>{bucket}</Bucket><Key>{key}</Key><UploadId>{upload}</UploadId>"
        self._answer(200, f"<InitiateMultipartUploadResult>{inner}</InitiateMultipartUploadResult>".encode())

    def do_DELETE(self) -> None:
        """Of an upload that is given up."""
        if self._allowed(PUT, b""):
            with self.objects.lock:
                self.objects.uploads.pop(self._asked()[1]["uploadId"], None)
            self._answer(204)

    def do_GET(self) -> None:
        name, query = self._asked()
        if "list-type" in query:
            if self._allowed(LIST, b""):
                self._list(name, query)
            return
        if not self._allowed(GET, b""):
            return
        content = self.objects.objects.get(name)
        if content is not None:
            self._answer(200, content, etag=hashlib.md5(content).hexdigest())
        elif LIST in self.objects.allowed:
            self._refuse(404, "NoSuchKey")
        else:
            self._refuse(403, "AccessDenied")

    def _body(self) -> bytes:
        """What comes with a request, as fast as the uplink is."""
        left, pieces = int(self.headers.get("Content-Length", 0)), []
        if self.objects.uplink is None:
            return self.rfile.read(left)
        while left:
            with self.objects._arriving:
                pieces.append(self.rfile.read(min(left, _PIECE_BYTES)))
                time.sleep(len(pieces[-1]) / self.objects.uplink)
            left -= len(pieces[-1])
        return b"".join(pieces)

    def _may_write(self, name: str) -> bool:
        """Whether the condition of a write holds; answers when it does not."""
        if self.headers.get("If-None-Match") != "*":
            return True
        if self.objects.conflicts:
            self.objects.conflicts -= 1
            self._refuse(409, "ConditionalRequestConflict")
            return False
        if name in self.objects.objects:
            self._refuse(412, "PreconditionFailed")
            return False
        return True

    def _complete(self, name: str, upload: str, body: bytes) -> None:
        with self.objects.lock:
            parts = self.objects.uploads[upload]
        wanted = [int(number) for number in re.findall(rb"<PartNumber>(\d+)</PartNumber>", body)]
        if any(len(parts[number]) < MIN_PART_BYTES for number in wanted[:-1]):
            self._refuse(400, "EntityTooSmall")
            return
        self.send_response(200)
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        self._chunk(b'<?xml version="1.0" encoding="UTF-8"?>\n')
        ends = time.monotonic() + self.objects.completion_seconds
        while (left := ends - time.monotonic()) > 0:
            time.sleep(min(left, 0.5))
            self._chunk(b" ")
        with self.objects.lock:
            if self.objects.failing_completions:
                self.objects.failing_completions -= 1
                result = "<Error><Code>InternalError</Code></Error>"
            else:
                del self.objects.uploads[upload]
                self.objects.part_sizes = [len(parts[number]) for number in wanted]
                self.objects.objects[name] = b"".join(parts[number] for number in wanted)
                bucket, _, key = name.partition("/")
                inner = f"<Bucket>{bucket}</Bucket><Key>{key}</Key><ETag>etag</ETag>"
                result = f"<CompleteMultipartUploadResult>{inner}</CompleteMultipartUploadResult>"
        self._chunk(result.encode())
        self._chunk(b"")

    def _chunk(self, data: bytes) -> None:
        self.wfile.write(b"%x\r\n%s\r\n" % (len(data), data))

    def _list(self, bucket: str, query: dict[str, str]) -> None:
        with self.objects.lock:
            keys = sorted(name.partition("/")[2] for name in self.objects.objects if name.startswith(f"{bucket}/"))
        keys = [key for key in keys if key.startswith(query.get("prefix", ""))]
        start = int(query.get("continuation-token", "0"))
        shown, more = keys[start : start + self.objects.page], len(keys) > start + self.objects.page
        entries = "".join(
            f"<Contents><Key>{key}</Key><Size>{len(self.objects.objects[f'{bucket}/{key}'])}</Size>"
            "<ETag>etag</ETag><LastModified>2024-05-01T10:00:00.000Z</LastModified></Contents>"
            for key in shown
        )
        following = f"<NextContinuationToken>{start + self.objects.page}</NextContinuationToken>" if more else ""
        inner = f"<IsTruncated>{str(more).lower()}</IsTruncated>{following}{entries}"
        self._answer(200, f"<ListBucketResult>{inner}</ListBucketResult>".encode())

    def log_message(self, format: str, *args: Any) -> None:
        """Quiet."""

    def _asked(self) -> tuple[str, dict[str, str]]:
        parts = urlsplit(self.path)
        return unquote(parts.path).lstrip("/"), dict(parse_qsl(parts.query, keep_blank_values=True))

    def _allowed(self, action: str, body: bytes) -> bool:
        """Whether the request is signed, and its key may do this; answers when not."""
        with self.objects.lock:
            if self.objects.broken > 0:
                self.objects.broken -= 1
                self._refuse(503, "SlowDown")
                return False
        if not self._signed(body):
            self._refuse(403, "SignatureDoesNotMatch")
            return False
        if action not in self.objects.allowed:
            self._refuse(403, "AccessDenied")
            return False
        return True

    def _signed(self, body: bytes) -> bool:
        """Signature Version 4 of the request, with the secret that this server knows."""
        found = re.fullmatch(
            r"AWS4-HMAC-SHA256 Credential=([^/]+)/(\d+)/([^/]+)/s3/aws4_request, ?"
            r"SignedHeaders=([^,]+), ?Signature=([0-9a-f]+)",
            self.headers.get("Authorization", ""),
        )
        if found is None or found[1] != KEY:
            return False
        _, day, region, signed, signature = found.groups()
        hashed = self.headers["x-amz-content-sha256"]
        if hashed not in ("UNSIGNED-PAYLOAD", hashlib.sha256(body).hexdigest()):
            return False
        parts = urlsplit(self.path)
        query = sorted(parse_qsl(parts.query, keep_blank_values=True))
        canonical = "\n".join(
            [
                self.command,
                parts.path,
                "&".join(f"{quote(name, safe='-_.~')}={quote(value, safe='-_.~')}" for name, value in query),
                *(f"{name}:{' '.join(self.headers[name].split())}" for name in signed.split(";")),
                "",
                signed,
                hashed,
            ]
        )
        scope = f"{day}/{region}/s3/aws4_request"
        digest = hashlib.sha256(canonical.encode()).hexdigest()
        text = f"AWS4-HMAC-SHA256\n{self.headers['x-amz-date']}\n{scope}\n{digest}"
        key = f"AWS4{SECRET}".encode()
        for part in (day, region, "s3", "aws4_request", text):
            key = hmac.new(key, part.encode(), hashlib.sha256).digest()
        return hmac.compare_digest(key.hex(), signature)

    def _refuse(self, status: int, code: str, message: str = "") -> None:
        self._answer(status, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode())

    def _answer(self, code: int, body: bytes = b"", etag: str = "") -> None:
        self.send_response(code)
        if etag:
            self.send_header("ETag", f'"{etag}"')
            self.send_header("Last-Modified", "Wed, 01 May 2024 10:00:00 GMT")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
