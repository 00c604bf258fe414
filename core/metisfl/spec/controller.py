"""`spec.controller`: the controller's pod, its memory and its volume."""

from typing import Annotated

from pydantic import Field

from metisfl.spec.conditions import equals, has
from metisfl.spec.constraint import Constraint, require
from metisfl.spec.expose import ExposeSpec
from metisfl.spec.fields import Image, MemoryQuantity, ObjectName, PodPart, Quantity, SpecModel
from metisfl.spec.learner import SourceRef
from metisfl.spec.pods import PodOptions

PROCESS_BYTES = 300 << 20
"""The memory that a controller needs without models and transfers."""

TRANSFER_PROCESS_BYTES = 160 << 20
"""The memory that a transfer process needs without models and transfers."""


class StorageSpec(SpecModel):
    """The volume that holds checkpoints and history."""

    existing_claim: ObjectName | None = None
    """Name of a PersistentVolumeClaim to continue from, instead of creating one. It was kept from an earlier
    federation, or created from an archive. Its size and class stay as they are, and it is never deleted with the
    Federation."""

    retain: bool | None = None
    """Whether to keep the volume when the Federation is deleted. By default, it is kept if it holds a trained model,
    unless the run is complete and spec.output has received the result, or the federation is an aggregator's. Another
    Federation can continue from it with existingClaim."""

    size: Quantity = "1Gi"
    """Size of the volume. It must hold several versions of the model and the history. If it cannot, the controller
    stops before the first round, and names the size that would. It can be increased later if the storage class allows
    volume expansion."""

    storage_class_name: ObjectName | None = None
    """StorageClass of the volume. By default, the cluster's default class. It can be changed until the volume
    exists."""


class ControllerSpec(PodOptions):
    """The controller and its pod."""

    image: Image | None = None
    """Controller image. By default, the one that the operator was installed with."""

    source_ref: SourceRef | None = None
    """Python code for aggregation.custom and selection.custom, in addition to the code in the image. It runs with the
    controller's permissions, and can read its keys."""

    protect_from_eviction: bool = False
    """Protect the pod with a PodDisruptionBudget while the federation runs, so that `kubectl drain` waits for the
    federation to end. This only saves time: an evicted controller continues on another node after its last committed
    round."""

    aggregator_resources: PodPart | None = None
    """Resources of the aggregator's container in the federation of a group (spec.parent). The operator sets this from
    the parent's learnerGroups[].aggregator.resources."""

    expose: ExposeSpec = ExposeSpec()
    storage: StorageSpec = StorageSpec()

    keep_versions: Annotated[int, Field(ge=1, le=1000)] = 3
    """Number of latest model versions to keep on the volume."""

    threads: Annotated[int, Field(ge=1, le=1024)] | None = None
    """Number of aggregation threads. By default, as many as the pod's CPU limit allows."""

    transfer_processes: Annotated[int, Field(ge=0, le=64)] | None = None
    """Number of further processes that encrypt, send and receive models, so that transfers use several cores. By
    default, there are none, and one event loop handles about 1 to 3 GB/s. The controller warns if that loop limits the
    rounds while cores are idle. Then try half as many processes as the controller has cores. Each takes 160Mi of the
    memory limit before memoryBudget is applied, and the models that they share count towards that budget. Linux
    only."""

    memory_budget: MemoryQuantity | None = None
    """Memory for models: sums, incoming uploads, the model that learners download and the next one. What does not fit
    is written to files on the controller's volume, so a model may be larger than the budget. The process needs about
    300Mi in addition. By default, 60 percent of the pod's memory limit, or of the machine's memory. A budget that
    leaves less than 396Mi of the limit is lowered. The budget also covers the state of server optimisers, and small
    models that are sent with tasks. Sums take 8 bytes per parameter.
    For models larger than the budget, the process needs 512Mi in addition, because the page cache counts towards its
    limit. The volume then needs room for 8 bytes per parameter and ten models, and one more model for each slow upload.
    An upload fails for lack of disk space only if no other upload will free any. gRPC's buffers take up to 3Mi for
    each transfer of a large model. If the memory that is left cannot hold them for all sites, transfers take turns."""

    def why_not_on(self, platform: str) -> str | None:
        """Return why this controller cannot run on a system with this `sys.platform`, or None if it can."""
        if self.transfer_processes and platform != "linux":
            return (
                "spec.controller.transferProcesses: transfer processes need Linux, because other systems do not spread "
                "the connections of one port over processes; remove the field, which changes no result"
            )
        return None


CONSTRAINTS: tuple[Constraint, ...] = (
    require(
        ~(has("existingClaim") & (equals("retain", True) | has("storageClassName"))),
        "existingClaim cannot be combined with storageClassName or retain: an existing claim already has a storage "
        "class, and is never deleted",
        ("spec", "controller", "storage"),
    ),
)
