"""Measures the processor time for working out which of 100 learner groups share data."""

import time

from metisfl.federation.partitions import PartitionPlan
from metisfl.federation.terms import common_terms, join_response
from metisfl.spec import FederationSpec
from metisfl_operator.resources.mounts import sources_in_pods
from metisfl_operator.resources.rollback import fields_annotation


def spec_with(claims: int, common_parameters: int, own_parameters: int) -> FederationSpec:
    """Return a spec in which every second claim is shared by all groups."""
    groups = []
    for site in range(100):
        names = [f"common-{n}" if n % 2 else f"own-{site}-{n}" for n in range(claims)]
        groups.append(
            {
                "name": f"site-{site}",
                "parameters": {f"own{n}": f"/mnt/{n % claims}/{site}.csv" for n in range(own_parameters)},
                "volumes": [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in names],
                "volumeMounts": [{"name": name, "mountPath": f"/mnt/{n}"} for n, name in enumerate(names)],
            }
        )
    learner = {"entrypoint": "mine:Mine", "parameters": {f"common{n}": str(n) for n in range(common_parameters)}}
    return FederationSpec.model_validate({"learner": learner, "learnerGroups": groups})


def main() -> None:
    # The first call in a process also builds the models of the spec.
    fields_annotation(spec_with(1, 0, 0))
    for name, spec in {"ordinary": spec_with(1, 10, 1), "largest": spec_with(32, 64, 64)}.items():
        plan = PartitionPlan.of(spec)
        began = time.process_time()
        sources = sources_in_pods(spec, plan).extended()
        fields_annotation(sources.spec)
        sources.text()
        passed = time.process_time()
        join_response(common_terms(spec), sources, "site-0", 0)
        print(f"{name}: {passed - began:.2f} s for a pass, {time.process_time() - passed:.2f} s for the first learner")


if __name__ == "__main__":
    main()
