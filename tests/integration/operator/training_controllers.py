"""The operator with controllers that all train: a module for `kopf run`, where there are no nodes to run real ones."""

import time
from collections.abc import Mapping

from kubernetes import client, config

from metisfl.api import FederationDocument, FederationState
from metisfl_operator import runtime
from metisfl_operator.main import *  # noqa: F403 - kopf finds the handlers here

ROUND_SECONDS = 1.0


class Training:
    """Answers for every federation, by the address of its Service: it has been training since the operator began."""

    def __init__(self) -> None:
        config.load_kube_config()
        self._uids: dict[str, str] = {}
        self._began = time.monotonic()

    def read(self, host: str, token: str | None) -> FederationDocument:
        if host not in self._uids:
            services = client.CoreV1Api().list_service_for_all_namespaces(label_selector="metisfl.dev/federation")
            self._uids = {each.spec.cluster_ip: each.metadata.owner_references[0].uid for each in services.items}
        return FederationDocument(
            name="demo",
            uid=self._uids[host],
            incarnation=1,
            state=FederationState.TRAINING,
            current_round=int((time.monotonic() - self._began) / ROUND_SECONDS),
            max_rounds=1000,
            caveats=[],
        )

    def announce(self, host: str, token: str | None, instances: Mapping[str, str]) -> None:
        pass

    def report_pods(self, host: str, token: str | None, report: object) -> None:
        pass


runtime.HttpControllerApi.create = Training  # type: ignore[method-assign,assignment]
