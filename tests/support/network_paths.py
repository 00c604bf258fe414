"""Servers on loopback for tests of kubeconfigs: an API server that reports who calls it, and proxies in front of it."""

import base64
import hashlib
import json
import select
import socket
import ssl
import struct
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import ip_address
from pathlib import Path
from socketserver import StreamRequestHandler
from typing import Any
from urllib.parse import parse_qs

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

REMOTE = "cluster.test"
"""A name in the server's certificate. Only the proxies resolve it."""
PROXY_USER = "me"
PROXY_PASSWORD = "p@ss:word"

_KEY = ec.generate_private_key(ec.SECP256R1())
_PEM = serialization.Encoding.PEM
KEY = _KEY.private_bytes(_PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()).decode()
"""The key of all certificates, which differ in their names."""
_WEBSOCKET_SUFFIX = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"


def certificate(
    subject: str, issuer: str = "intermediate", *, is_authority: bool = False, key_usage: bool = False
) -> str:
    """Return a certificate in PEM. By default it has no key usage, like those that many guides create."""
    now = datetime.now(UTC)
    builder = x509.CertificateBuilder(
        issuer_name=x509.Name.from_rfc4514_string(f"CN={issuer}"),
        subject_name=x509.Name.from_rfc4514_string(f"CN={subject}"),
        public_key=_KEY.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=now - timedelta(hours=1),
        not_valid_after=now + timedelta(hours=9),
    ).add_extension(x509.BasicConstraints(is_authority, None), critical=True)
    builder = builder.add_extension(x509.SubjectKeyIdentifier(subject.encode()), critical=False)
    builder = builder.add_extension(x509.AuthorityKeyIdentifier(issuer.encode(), None, None), critical=False)
    if key_usage:
        signs_certificates = x509.KeyUsage(*[False] * 5, True, *[False] * 3)
        builder = builder.add_extension(signs_certificates, critical=True)
    if subject == "server":
        names = [x509.IPAddress(ip_address("127.0.0.1")), x509.DNSName(REMOTE)]
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return builder.sign(_KEY, hashes.SHA256()).public_bytes(_PEM).decode()


ROOT = certificate("root", "root", is_authority=True)
INTERMEDIATE = certificate("intermediate", "root", is_authority=True, key_usage=True)
STRICT_ROOT = certificate("root", "root", is_authority=True, key_usage=True)
"""From Python 3.13 on, the Kubernetes client requires a key usage of an identity provider's authority."""


class Server(ThreadingHTTPServer):
    """A server with TLS if it has a context."""

    tls: ssl.SSLContext | None = None
    api_port = 0
    """For a proxy: where all tunnels lead."""
    busy_for = 0
    """The number of requests that will get the status 429."""

    def __init__(self, handler: type[StreamRequestHandler]) -> None:
        super().__init__(("127.0.0.1", 0), handler)
        self.seen: list[Any] = []
        """The callers of the API server, or the destinations that a proxy was asked for."""
        self.expired: set[str] = set()
        """The tokens and the names of certificates that get the status 401."""

    def finish_request(self, request: Any, client_address: Any) -> None:
        request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with suppress(OSError), self.tls.wrap_socket(request, server_side=True) if self.tls else request as connection:
            super().finish_request(connection, client_address)


class Api(BaseHTTPRequestHandler):
    """Answers with what it knows of the caller. A forwarded port echoes. It is also an identity provider."""

    protocol_version = "HTTP/1.1"
    server: Server

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        caller = self._caller()
        self.server.seen.append(caller)
        if self.server.busy_for:
            self.server.busy_for -= 1
            self._answer(429, {"kind": "Status", "apiVersion": "v1", "message": "Too many requests, try again later"})
        elif self.server.expired & {caller.get("token"), caller.get("certificate")}:
            self._answer(401, {"kind": "Status", "apiVersion": "v1", "message": "Unauthorized"})
        elif self.path.endswith("/proxy/without-token"):
            self._answer(401, {"detail": "the controller's token is missing"})
        elif self.path.endswith("/openid-configuration"):
            self._answer(200, {"token_endpoint": f"https://{self.headers['Host']}/token"})
        elif self.path == "/token":
            self._answer(200, renewed_tokens(parse_qs(body.decode())["refresh_token"][0]))
        elif self.headers.get("Upgrade") == "websocket":
            self._forward_port()
        else:
            self._answer(200, caller | ({"body": body.decode()} if body else {}))

    do_PUT = do_POST = do_GET  # noqa: N815

    def _caller(self) -> dict[str, Any]:
        peer = self.connection.getpeercert() if self.server.tls else None
        caller = {
            "token": self.headers.get("Authorization", "").removeprefix("Bearer "),
            "certificate": peer and peer["subject"][0][0][1],
            "prefix": self.path.partition("/api/")[0],
            "as": sorted(f"{name.lower()}={value}" for name, value in self.headers.items() if "Impersonate" in name),
        }
        return {name: value for name, value in caller.items() if value}

    def _answer(self, status: int, document: Any) -> None:
        content = json.dumps(document).encode()
        self.send_response(status)
        if status == 429:
            self.send_header("Retry-After", "0")
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def _forward_port(self) -> None:
        """Announce the port on both channels, and send one short frame back (RFC 6455)."""
        digest = hashlib.sha1((self.headers["Sec-WebSocket-Key"] + _WEBSOCKET_SUFFIX).encode()).digest()
        self.send_response(101)
        self.send_header("Upgrade", "websocket")
        self.send_header("Connection", "Upgrade")
        self.send_header("Sec-WebSocket-Accept", base64.b64encode(digest).decode())
        self.send_header("Sec-WebSocket-Protocol", self.headers["Sec-WebSocket-Protocol"])
        self.end_headers()
        port = struct.pack("<H", int(self.path.rpartition("=")[2]))
        self.wfile.write(b"\x82\x03\x00" + port + b"\x82\x03\x01" + port)
        length = self.rfile.read(2)[1] & 0x7F
        mask = self.rfile.read(4)
        payload = bytes(byte ^ mask[index % 4] for index, byte in enumerate(self.rfile.read(length)))
        self.wfile.write(bytes([0x82, length]) + payload)
        self.rfile.read(8)  # the frame that closes the websocket
        self.close_connection = True

    def log_message(self, *_: Any) -> None:
        pass


def id_token(expires_at: int) -> str:
    claims = base64.urlsafe_b64encode(json.dumps({"exp": expires_at}).encode()).decode().rstrip("=")
    return f"e30.{claims}.signature"


def renewed_tokens(refresh_token: str) -> dict[str, str]:
    return {"access_token": "unused", "id_token": id_token(2**32), "refresh_token": f"after-{refresh_token}"}


class HttpProxy(Api):
    """Requires a password. It answers requests without a tunnel itself, with their whole URL as the prefix."""

    def do_CONNECT(self) -> None:
        if self._is_admitted():
            self.server.seen.append(self.path.rpartition(":")[0])
            self.send_response(200)
            self.end_headers()
            _tunnel(self.connection, self.server.api_port)
        self.close_connection = True

    def do_GET(self) -> None:
        if self._is_admitted():
            super().do_GET()

    def _is_admitted(self) -> bool:
        expected = "Basic " + base64.b64encode(f"{PROXY_USER}:{PROXY_PASSWORD}".encode()).decode()
        if self.headers.get("Proxy-Authorization") == expected:
            return True
        self._answer(407, {})
        return False


class SocksProxy(StreamRequestHandler):
    """Accepts host names, with the password or without any (RFC 1928 and RFC 1929)."""

    server: Server

    def handle(self) -> None:
        self.rfile.read(1)
        if 2 in self._field():
            self.wfile.write(b"\x05\x02")
            self.rfile.read(1)
            is_known = (self._field().decode(), self._field().decode()) == (PROXY_USER, PROXY_PASSWORD)
            self.wfile.write(bytes([1, not is_known]))
        else:
            self.wfile.write(b"\x05\x00")
        if self.rfile.read(4) == b"\x05\x01\x00\x03":
            self.server.seen.append(self._field().decode())
            self.rfile.read(2)
            self.wfile.write(b"\x05\x00\x00\x01" + bytes(6))
            _tunnel(self.connection, self.server.api_port)

    def _field(self) -> bytes:
        return self.rfile.read(self.rfile.read(1)[0])


def _tunnel(client: socket.socket, port: int) -> None:
    with socket.create_connection(("127.0.0.1", port)) as server:
        while data := (source := select.select([client, server], [], [])[0][0]).recv(1 << 16):
            (server if source is client else client).sendall(data)


@contextmanager
def serving(handler: type[StreamRequestHandler], folder: Path | None = None, api_port: int = 0) -> Iterator[Server]:
    """Run a server. With a `folder` for its certificate, it uses TLS and asks for client certificates."""
    with Server(handler) as server:
        server.api_port = api_port
        if folder:
            (folder / "server.pem").write_text(certificate("server") + INTERMEDIATE + KEY)
            server.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            server.tls.load_cert_chain(folder / "server.pem")
            server.tls.load_verify_locations(cadata=ROOT + INTERMEDIATE)
            server.tls.verify_mode = ssl.CERT_OPTIONAL
        thread = threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True)
        thread.start()
        yield server
        server.shutdown()
        thread.join()
