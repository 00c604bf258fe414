"""Reasons of conditions and events. They are part of the API, because users write alerts on them."""

from __future__ import annotations

from enum import StrEnum


class Reason(StrEnum):
    """The operator's reasons; those of the run itself are `metisfl.api.reasons.RunReason`."""

    # The spec, or the objects made from it.
    INVALID_SPEC = "InvalidSpec"
    """The spec breaks a rule that this API server does not check itself."""
    NAME_CONFLICT = "NameConflict"
    """An object that the operator needs to create already exists and belongs to something else."""
    WAITING_FOR_CLEANUP = "WaitingForCleanup"
    """Objects of a deleted federation with the same name are still being deleted."""
    APPLY_REJECTED = "ApplyRejected"
    """The API server rejects an object created from the spec, for example because of an invalid volume or resource, or
    a quota."""
    PLAN_UNREADABLE = "PlanUnreadable"
    """The stored partition plan is damaged. A new plan could assign data to other sites."""
    NO_PARTITION_LEFT = "NoPartitionLeft"
    """A group has more learners than there are partitions of the data for it."""

    # Pods.
    STARTING = "Starting"
    """Pods are being created, images pulled, kernels compiled or connections opened."""
    UNSCHEDULABLE = "Unschedulable"
    """A pod cannot be scheduled on any node. The message is the scheduler's."""
    VOLUME_UNAVAILABLE = "VolumeUnavailable"
    """A volume, or a ConfigMap that is mounted as one, is not available."""
    PODS_REJECTED = "PodsRejected"
    """The API server rejects pods because of a quota, a pod security level or an admission webhook."""
    IMAGE_PULL_FAILED = "ImagePullFailed"
    """A node cannot pull an image. Check its name and the pull secret."""
    CONTAINER_CONFIG_INVALID = "ContainerConfigInvalid"
    """A node cannot start a container because its configuration is invalid."""
    OUT_OF_MEMORY = "OutOfMemory"
    """A container was killed because it reached its memory limit."""
    CRASHED = "Crashed"
    """A container exited for another reason. The message contains its last output."""
    SETTINGS_INVALID = "SettingsInvalid"
    """A controller or learner rejects its settings because it is of another release than the operator."""
    STATE_UNUSABLE = "StateUnusable"
    """The controller cannot use its volume."""
    ENTRYPOINT_INVALID = "EntrypointInvalid"
    """spec.learner.entrypoint cannot be imported, or is not a learner class."""
    LEARNER_CODE_FAILED = "LearnerCodeFailed"
    """The learner's class raised an exception. The message contains the end of the stack trace."""
    LEARNER_REFUSED = "LearnerRefused"
    """The controller refused a learner, for example because its model has a different shape."""
    CONTROLLER_UNREACHABLE = "ControllerUnreachable"
    """A learner could not reach the controller for so long that it exited."""
    REFUSED_BY_POLICY = "RefusedByPolicy"
    """The federation asks for something that a learner's site policy does not allow."""
    LEARNER_UNRESPONSIVE = "LearnerUnresponsive"
    """The learner's code ignored the cancellation of a task for so long that the learner exited."""
    LEARNER_LOST = "LearnerLost"
    """The controller has not heard from a learner for longer than its lease."""

    # The controller.
    SERVING = "Serving"
    """The controller responds at status.endpoint."""
    NO_ANSWER = "NoAnswer"
    """The controller's pod is ready, but the controller does not respond to the operator."""
    EXPIRED = "Expired"
    """The controller was deleted ttlSecondsAfterFinished after the end."""

    # Security.
    MUTUAL_TLS = "MutualTls"
    """Learners and the controller authenticate each other with certificates. Others cannot connect."""
    TLS_DISABLED = "TlsDisabled"
    """Anyone who can reach the controller can join, and traffic is not encrypted."""
    CERTIFICATES_MISSING = "CertificatesMissing"
    """A Secret that cert-manager or you must create does not exist."""
    CERTIFICATES_UNUSABLE = "CertificatesUnusable"
    """A Secret with certificates is damaged, expired or incomplete."""

    # Learners.
    ALL_CONNECTED = "AllConnected"
    """The desired number of learners is connected."""
    SCALED_DOWN = "ScaledDown"
    """No learners should run, because the federation is suspended or has ended."""
    WAITING_FOR_SITES = "WaitingForSites"
    """No learner of an external group has joined yet."""

    # spec.output.
    DELIVERED = "Delivered"
    """All requested models that have been committed are stored at the destination."""
    DELIVERING = "Delivering"
    """Models are being copied to the destination."""
    NOTHING_TO_DELIVER = "NothingToDeliver"
    """The destination is writable, and there is no model to copy yet."""
    DELIVERY_FAILED = "DeliveryFailed"
    """Models cannot be written to the destination. The controller tries again, and training continues."""

    # The run.
    WARNINGS_REPORTED = "WarningsReported"
    """The controller's list of warnings is not empty."""
    SUSPENDED = "Suspended"
    """spec.suspend is true."""
    NOT_SUSPENDED = "NotSuspended"
    """spec.suspend is false."""
    IN_PROGRESS = "InProgress"
    """The federation has not ended."""
    NOT_FAILED = "NotFailed"
    """The federation has not failed."""
    COMPLETED = "Completed"
    """The federation is complete. The condition Complete contains the controller's reason."""
    FAILED = "Failed"
    """The federation has failed. The condition Failed contains the controller's reason."""
    WAITING_FOR_CONTROLLER = "WaitingForController"
    """The controller is starting."""
