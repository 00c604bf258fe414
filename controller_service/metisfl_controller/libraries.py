"""Settings of libraries, made before they are imported."""

import sys
from collections.abc import MutableMapping
from importlib.metadata import version

_OFFLOADING = ("secure_endpoint_offload_large_writes", "secure_endpoint_offload_large_reads")
"""The gRPC experiments with which it encrypts and decrypts more than 32 KiB at a time in its own threads, instead of in
the thread that makes the call. A connection then buffers one more write."""

_OFFLOADING_SINCE = (1, 85)
"""The first release of grpcio in which these experiments are used. Earlier ones lack them, or are not tested with
them."""


def configure_libraries(environment: MutableMapping[str, str]) -> None:
    """Set the libraries' variables in this process's `environment`, unless the user has set them.

    By default, OpenMP's threads spin between two folds, on the same cores that receive the next uploads. NumPy's linear
    algebra, which is not used, would start threads, too. gRPC would encrypt models on the event loop, which limits the
    controller to less than two cores.

    The rest shortens the start by a fifth where many packages are installed: Pydantic would search all of them for
    plugins, and Numba would import SciPy for linear algebra.
    """
    environment.setdefault("OMP_WAIT_POLICY", "passive")
    environment.setdefault("OPENBLAS_NUM_THREADS", "1")
    grpc_major_minor = tuple(map(int, version("grpcio").split(".")[:2]))
    if grpc_major_minor >= _OFFLOADING_SINCE:
        environment.setdefault("GRPC_EXPERIMENTS", ",".join(_OFFLOADING))
    environment.setdefault("PYDANTIC_DISABLE_PLUGINS", "__all__")
    # Makes `import scipy` raise ModuleNotFoundError.
    sys.modules.setdefault("scipy", None)  # type: ignore[arg-type]


def allow_scipy() -> None:
    """Let users' code import SciPy, after the controller's own imports."""
    is_blocked = "scipy" in sys.modules and sys.modules["scipy"] is None
    if is_blocked:
        del sys.modules["scipy"]
