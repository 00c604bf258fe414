"""What a controller in a pod knows of its federation: only the files of the ConfigMap that the operator writes."""

import tempfile
from pathlib import Path

from metisfl.federation.partitions import PartitionPlan
from metisfl_controller.configuration import ConfigurationFiles
from metisfl_operator import names
from metisfl_operator.resources.configmap import config_map, controller_config
from metisfl_operator.resources.metadata import Owner
from metisfl_operator.resources.mounts import sources_in_pods


def config_map_data(federation, plan=None):
    """`plan` is the stored plan of a federation that was edited."""
    owner = Owner(federation.metadata.name, "lab", "u-1")
    sources = sources_in_pods(federation.spec, plan or PartitionPlan.of(federation.spec)).extended()
    return config_map(owner, controller_config(federation, owner), sources)["data"]


def read_by_controller(data):
    with tempfile.TemporaryDirectory() as folder:
        for name, text in data.items():
            Path(folder, name).write_text(text)
        return ConfigurationFiles(Path(folder, names.CONFIG_FILE), Path(folder, names.PLAN_FILE)).read()


def deployed(federation, plan=None):
    """Return the `Sources` of the federation's controller."""
    return read_by_controller(config_map_data(federation, plan)).sources
