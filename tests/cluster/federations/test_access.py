"""Commands reach a controller through a forwarded port, and through the API server's proxy with an earlier role."""

from pathlib import Path
from typing import Any

import yaml
from safetensors.numpy import load_file

from metisfl_driver.cluster import controller
from metisfl_driver.cluster.access import Cluster, connect


def user_with(lab: Any, name: str, resource: str, folder: Path) -> Cluster:
    """A connection as a ServiceAccount that may read Federations and Secrets, and use only this way to a pod."""
    rules = [
        {"apiGroups": ["metisfl.dev", ""], "resources": ["federations", "secrets"], "verbs": ["get"]},
        {"apiGroups": [""], "resources": [resource], "verbs": ["get", "create"]},
    ]
    lab.apply(
        {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": name}, "rules": rules}
    )
    lab.kubectl("create", "serviceaccount", name, "-n", lab.namespace)
    account = f"--serviceaccount={lab.namespace}:{name}"
    lab.kubectl("create", "rolebinding", name, f"--role={name}", account, "-n", lab.namespace)
    settings = yaml.safe_load(lab.kubectl("config", "view", "--minify", "--flatten", "--raw"))
    settings["users"][0]["user"] = {"token": lab.kubectl("create", "token", name, "-n", lab.namespace).strip()}
    kubeconfig = folder / f"{name}.kubeconfig"
    kubeconfig.write_text(yaml.safe_dump(settings))
    return connect(None, lab.namespace, kubeconfig)


def test_either_permission_is_enough_to_download_a_model(tiny: Any, tmp_path: Path) -> None:
    lab = tiny.lab
    resources = {"forwarding": "pods/portforward", "earlier": "services/proxy"}
    users = {name: user_with(lab, name, resource, tmp_path) for name, resource in resources.items()}
    tiny.code("f", SIZE=5_000_000)
    tiny.start("f", {})
    lab.until_complete("f", 300)
    for name, user in users.items():
        assert controller.fetch_model(user, "f", None, tmp_path / name) == 2
        with controller.open_model(user, "f", 2) as abandoned:
            assert next(abandoned.chunks())
        assert controller.statistics(user, "f") is None
        assert (load_file(tmp_path / name)["w"] == 2).sum() == 5_000_000
