"""Chains that were made with `openssl`, held against what gRPC does with them at both ends of a connection."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path

import grpc
import pytest

from metisfl.tls.authority import issue_client, issue_server, make_root, new_key
from metisfl.tls.names import LearnerIdentity, server_name
from metisfl.tls.pem import KeyPair, pair, read_certificates
from metisfl.tls.verification import issuer_flaw, server_flaw
from tests.support.openssl import AUTHORITY, CA, KEY_IDENTIFIERS, KEY_USAGE, Maker

NOW = datetime.now(UTC)
LATER = NOW + timedelta(hours=1)
"""`openssl` makes certificates that begin at once."""
DAY = timedelta(days=1)
NO_IDENTIFIER = "subjectKeyIdentifier=none"
ROOT = ("root", "root", *AUTHORITY)
BETWEEN = ("between", "root", *AUTHORITY)

# What is made, the issuer being the last; what is sent along with it; ca.crt; what is wrong.
CHAINS = {
    "below a root": ([ROOT, ("issuer", "root", *AUTHORITY)], [], ["root"], None),
    "the root itself": ([("issuer", "issuer", *AUTHORITY)], [], ["issuer"], None),
    "path length 0": ([ROOT, ("issuer", "root", f"{CA},pathlen:0", KEY_USAGE, *KEY_IDENTIFIERS)], [], ["root"], None),
    "a whole chain": ([ROOT, BETWEEN, ("issuer", "between", *AUTHORITY)], ["between"], ["root"], None),
    "the chain in ca.crt": ([ROOT, BETWEEN, ("issuer", "between", *AUTHORITY)], [], ["between", "root"], None),
    "an intermediate ca.crt": ([ROOT, BETWEEN, ("issuer", "between", *AUTHORITY)], [], ["between"], None),
    "no key identifiers": (
        [("root", "root", CA, NO_IDENTIFIER), ("issuer", "root", CA, NO_IDENTIFIER)],
        [],
        ["root"],
        None,
    ),
    "a gap": ([ROOT, BETWEEN, ("issuer", "between", *AUTHORITY)], [], ["root"], "not signed by an authority in ca.crt"),
    "another root": (
        [ROOT, ("other", "other", *AUTHORITY), ("issuer", "root", *AUTHORITY)],
        [],
        ["other"],
        "not signed by an authority in ca.crt",
    ),
    "no authority": (
        [ROOT, ("issuer", "root", "basicConstraints=critical,CA:FALSE", *KEY_IDENTIFIERS)],
        [],
        ["root"],
        "may not sign certificates",
    ),
    "a key for other things": (
        [ROOT, ("issuer", "root", CA, "keyUsage=critical,digitalSignature", *KEY_IDENTIFIERS)],
        [],
        ["root"],
        "may not sign certificates",
    ),
    "below path length 0": (
        [
            ROOT,
            ("between", "root", f"{CA},pathlen:0", KEY_USAGE, *KEY_IDENTIFIERS),
            ("issuer", "between", *AUTHORITY),
        ],
        ["between"],
        ["root"],
        "see its path length",
    ),
    "for mail": (
        [ROOT, ("issuer", "root", *AUTHORITY, "extendedKeyUsage=emailProtection")],
        [],
        ["root"],
        "see extendedKeyUsage",
    ),
    "for other names": (
        [
            ROOT,
            (
                "issuer",
                "root",
                *AUTHORITY,
                "nameConstraints=critical,permitted;URI:.example.com,permitted;DNS:example.com",
            ),
        ],
        [],
        ["root"],
        "see nameConstraints",
    ),
}


@pytest.fixture(params=CHAINS.values(), ids=CHAINS)
def chain(request: pytest.FixtureRequest, tmp_path: Path) -> tuple[KeyPair, bytes, str | None]:
    """An issuer, ca.crt, and what is wrong."""
    made, above, roots, flaw = request.param
    maker = Maker(tmp_path)
    *_, issuer = [maker.make(*each) for each in made]
    return KeyPair(issuer.certificate + maker.certificate(*above), issuer.key), maker.certificate(*roots), flaw


@pytest.mark.extended
def test_learners_below_an_issuer(chain: tuple[KeyPair, bytes, str | None]) -> None:
    issuer, ca, flaw = chain
    authority, key = issuer.authority(), new_key()
    found = issuer_flaw(authority, read_certificates(ca), "u-1", LATER)
    assert (found is None) == (flaw is None), found
    assert flaw is None or flaw in str(found)
    root, server = own_server()
    learner = issue_client(authority, LearnerIdentity("u-1", "a", 0), key.public_key(), DAY, NOW)
    assert grpc_connects(server, ca, pair([learner, *authority.chain], key), root) == (flaw is None)


@pytest.mark.extended
def test_a_controller_below_an_issuer(chain: tuple[KeyPair, bytes, str | None]) -> None:
    issuer, ca, flaw = chain
    authority, key = issuer.authority(), new_key()
    server = pair([issue_server(authority, "u-1", key.public_key(), DAY, NOW), *authority.chain], key)
    found = server_flaw(server, read_certificates(ca), LATER)
    assert (found is None) == (flaw is None), found
    assert flaw is None or flaw in str(found)
    assert grpc_connects(server, None, None, ca) == (flaw is None)


def test_the_callers_clock_counts() -> None:
    root = make_root("u-1", 2 * DAY, NOW)
    assert issuer_flaw(root, [root.certificate], "u-1", NOW + DAY) is None
    assert "it expired" in str(issuer_flaw(root, [root.certificate], "u-1", NOW + 3 * DAY))
    short = make_root("u-1", DAY, NOW)
    assert issuer_flaw(root, [short.certificate], "u-1", NOW + 1.5 * DAY) == "all certificates in ca.crt have expired"


@pytest.mark.parametrize("encoding", ["utf-8", "latin-1"])
def test_comments_in_any_language_are_passed_over(encoding: str) -> None:
    """RFC 7468, section 2: parsers ignore text before, between and after what is encoded."""
    root, server = own_server()
    comment = "# Universität Zürich, Prüfstelle\n".encode(encoding)
    commented = KeyPair(comment + server.certificate + comment, comment + server.key)
    assert server_flaw(commented, read_certificates(comment + root), NOW) is None
    assert grpc_connects(commented, None, None, comment + root)


def own_server() -> tuple[bytes, KeyPair]:
    """The PEM of a root, and a controller's certificate below it."""
    root, key = make_root("u-1", DAY, NOW), new_key()
    server = issue_server(root, "u-1", key.public_key(), DAY, NOW)
    return pair([root.certificate], root.key).certificate, pair([server], key)


def grpc_connects(server: KeyPair, client_ca: bytes | None, client: KeyPair | None, server_ca: bytes) -> bool:
    """Whether a call between two peers with these certificates gets an answer."""
    answering = grpc.server(ThreadPoolExecutor(1))
    answering.add_generic_rpc_handlers((Echo(),))
    shown = [(server.key, server.certificate)]
    port = answering.add_secure_port(
        "127.0.0.1:0", grpc.ssl_server_credentials(shown, client_ca, require_client_auth=client is not None)
    )
    answering.start()
    credentials = grpc.ssl_channel_credentials(server_ca, *((client.key, client.certificate) if client else ()))
    options = [("grpc.ssl_target_name_override", server_name("u-1"))]
    try:
        with grpc.secure_channel(f"127.0.0.1:{port}", credentials, options) as channel:
            return bool(channel.unary_unary("/any/Call")(b"hello", timeout=30) == b"hello")
    except grpc.RpcError:
        return False
    finally:
        answering.stop(None).wait()


class Echo(grpc.GenericRpcHandler):
    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler:
        answer: Callable[[bytes, grpc.ServicerContext], bytes] = lambda request, context: request  # noqa: E731
        return grpc.unary_unary_rpc_method_handler(answer)
