"""`spec.tracking`: experiment trackers that get the federation's metrics."""

from typing import Annotated, ClassVar

from pydantic import StringConstraints

from metisfl.spec.fields import SpecModel
from metisfl.spec.output import SecretRef

# Without an @, because everyone who can read the object would see the credentials.
_Url = Annotated[str, StringConstraints(pattern=r"^https?://[^\s/?#@]+(/[^\s?#@]*)?$", max_length=1024)]


class MlflowSpec(SpecModel):
    """An MLflow tracking server. The federation is recorded as one MLflow run."""

    LIBRARY: ClassVar[str] = "mlflow"

    url: _Url
    """Address of the server, such as http://mlflow.mlops:5000. The server answers 403 unless its --allowed-hosts lists
    this host name. The controller's NetworkPolicy allows this port; if a Service maps it to another port, add that port
    to the chart's networkPolicies.controllerEgress."""

    experiment: Annotated[str, StringConstraints(min_length=1, max_length=256)] | None = None
    """Name of the experiment, which is created if it does not exist. By default, the name of the federation."""

    secret_ref: SecretRef | None = None
    """Secret with the variables of MLflow's client, such as MLFLOW_TRACKING_TOKEN, or MLFLOW_TRACKING_USERNAME and
    MLFLOW_TRACKING_PASSWORD. Without MLFLOW_TRACKING_SERVER_CERT_PATH, SSL_CERT_FILE applies. For AWS request signing
    and MLflow's authentication plugins, add their packages to the controller's image."""


class TensorBoardSpec(SpecModel):
    """An event file for TensorBoard."""

    LIBRARY: ClassVar[str] = "tensorboard"

    directory: Annotated[str, StringConstraints(min_length=1, max_length=1024)]
    """Directory for the event file, which is written to a subfolder named after the federation. A relative path is
    relative to the controller's volume, or to the output folder of `metisfl run`. In a cluster, an absolute path must
    be in controller.volumeMounts."""


class TrackingSpec(SpecModel):
    """Send metrics to experiment trackers. Rounds do not wait for them.

    A tracker that is added later also gets the earlier rounds. A federation that continues from an archive appears as a
    new run, with its whole history.
    """

    mlflow: MlflowSpec | None = None
    tensor_board: TensorBoardSpec | None = None

    @property
    def trackers(self) -> list[MlflowSpec | TensorBoardSpec]:
        return [tracker for tracker in (self.mlflow, self.tensor_board) if tracker]
