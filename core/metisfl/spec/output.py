"""`spec.output`: where models go, beside the controller's volume."""

from enum import StrEnum
from typing import Annotated

from pydantic import StringConstraints

from metisfl.spec.fields import ObjectName, SpecModel

# URLs with an @ would contain credentials, which would not be used, and which everyone who can read the object would
# see. The patterns leave the length to `max_length`, because a counted repetition takes long to compile at each start.
_BUCKET = r"(s3|s3a|gs|az|file)://[A-Za-z0-9/][^\s?#@]*"
_LAKE = r"abfss?://[A-Za-z0-9-]{1,63}@[A-Za-z0-9.-]{1,253}(/[^\s?#@]*)?"

OutputUrl = Annotated[str, StringConstraints(pattern=rf"^({_BUCKET}|{_LAKE})$", max_length=1024)]


class OutputVersions(StrEnum):
    FINAL = "Final"
    BEST = "Best"
    ALL = "All"


class SecretRef(SpecModel):
    name: ObjectName
    """Name of a Secret in the same namespace. Its keys become environment variables of the controller, such as
    AWS_ACCESS_KEY_ID."""


class OutputSpec(SpecModel):
    """Copies of models outside of the controller's volume, with a lineage file that describes how each model was
    made."""

    url: OutputUrl
    """Destination: s3://bucket/prefix, gs://bucket/prefix, az://container/prefix (the name of the account is in the
    Secret), abfss://container@account.dfs.core.windows.net/prefix or file:///path. Models are written to a folder in it
    that is named after the federation. Put credentials in the Secret, not in the URL. The network link to the store
    must carry at least 64 KiB/s."""

    versions: OutputVersions | None = None
    """What is copied besides the run's result, which is always copied at the end. Final: the final version. Best: the
    final and the best version (evaluation.best). All: each committed version, except those that are deleted from the
    volume before they are copied."""

    secret_ref: SecretRef | None = None
    """Secret with the credentials. Without it, the controller uses the credentials that its pod gets by other means. S3
    and compatible stores, such as MinIO, Ceph and R2, use AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and
    AWS_ENDPOINT_URL. Google Cloud Storage uses GOOGLE_SERVICE_ACCOUNT_KEY, which holds the key as JSON text. Azure uses
    AZURE_STORAGE_ACCOUNT_NAME, and AZURE_STORAGE_ACCOUNT_KEY or AZURE_STORAGE_SAS_TOKEN."""
