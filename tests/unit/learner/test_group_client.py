"""How an aggregator reaches its controller."""

import json

import httpx

from metisfl.api.access import TOKEN_HEADER
from metisfl_learner.aggregator.group_controller import group_client


def test_a_replaced_token_and_a_new_address_are_used_for_the_next_request(tmp_path):
    seen = []

    def respond(request):
        seen.append((request.url.port, request.headers[TOKEN_HEADER]))
        return httpx.Response(200, json=[])

    with httpx.Client(transport=httpx.MockTransport(respond)) as connections:
        client = group_client(connections, tmp_path / "endpoints", tmp_path / "token")
        for port, token in ((1, "first"), (1, "second\r\n"), (2, "\ufeffthird")):
            (tmp_path / "endpoints").write_text(json.dumps({"http": f"127.0.0.1:{port}"}))
            (tmp_path / "token").write_text(token, encoding="utf-8")
            client.models()
    assert seen == [(1, "first"), (1, "second"), (2, "third")]
