"""`metisfl data put` in a namespace that only admits restricted pods."""

import hashlib
import json
import random
from collections.abc import Mapping
from pathlib import Path
from typing import Any

READER = """
import hashlib, json, pathlib
paths = [path for path in pathlib.Path("/data").rglob("*") if path.is_file()]
print(json.dumps({str(path): hashlib.sha256(path.read_bytes()).hexdigest() for path in paths}))
"""


def test_files_reach_a_new_claim_and_another_user_can_read_them(
    restricted_lab: Any, images: Mapping[str, str], tmp_path: Path
) -> None:
    lab = restricted_lab
    content = {"table.csv": b"a\n1\n", "scans/größe 1.png": random.Random(0).randbytes(5 << 20)}
    for name, value in content.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_bytes(value)
        (tmp_path / name).chmod(0o600)

    output = lab.metisfl("data", "put", str(tmp_path), "--claim", "site", "--create", "1Gi", "--to", "study")
    assert "2 files (5.0 MiB) copied and verified" in output
    assert 'claimName: "site"' in output
    assert lab.kubectl("get", "jobs,pods", "-n", lab.namespace, "-o", "name") == ""

    container = {
        "name": "reader",
        "image": images["controller"],
        "command": ["python", "-c", READER],
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    user = {"runAsUser": 20002, "runAsGroup": 20002, "runAsNonRoot": True}
    spec = {
        "restartPolicy": "Never",
        "securityContext": {**user, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [container],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "site", "readOnly": True}}],
    }
    lab.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "reader"}, "spec": spec})
    phase = ("get", "pod", "reader", "-n", lab.namespace, "-o", "jsonpath={.status.phase}")
    lab.until("the reader has ended", lambda: lab.kubectl(*phase) in ("Succeeded", "Failed"))
    expected = {f"/data/study/{name}": hashlib.sha256(value).hexdigest() for name, value in content.items()}
    assert json.loads(lab.kubectl("logs", "reader", "-n", lab.namespace)) == expected
