"""Edits the table template for tests that compare its training with a loop of their own."""

import re

_PLAIN_NETWORK = """class Network(nn.Sequential):
    def __init__(self, features, outputs):
        super().__init__(nn.Linear(len(features), 64), nn.ReLU(), nn.Linear(64, outputs))


"""


def with_plain_network(code: str) -> str:
    """Return the code with one hidden layer of 64 units, and `optimizer=torch.optim.Adam` at a constant rate."""
    for pattern, replacement in (
        (r"(?s)class Network\(.*?(?=class Regression)", _PLAIN_NETWORK),
        (r"optimizer=.*\n *scheduler=.*", "optimizer=torch.optim.Adam,"),
    ):
        code, count = re.subn(pattern, replacement, code)
        assert count == 1, f"the template no longer has {pattern}"
    return code
