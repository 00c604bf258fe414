"""Limits on messages from peers, and the sizes of chunks."""

PROTOCOL_VERSION = 1
"""The version of the wire protocol. Peers require an equal one, so a new feature gets a capability instead."""

CHUNK_BYTES = 1 << 20
"""Payload of a full chunk, and size of the blocks of a section. grpcio has its highest throughput with messages of 1
MiB."""

MAX_MESSAGE_BYTES = 4 << 20
"""Maximum size of a gRPC message that either side accepts. It fits a chunk and a layout with MAX_TENSORS."""

ATTACHED_BYTES = CHUNK_BYTES
"""A transfer up to this size, with its header, can be attached to one message."""

MAX_TENSORS = 20_000
MAX_TENSOR_NAME = 512
MAX_DIMENSIONS = 32
MAX_MODEL_BYTES = 1 << 40

MAX_NAME_LISTS = 256
MAX_NAME_LIST_BYTES = 256 << 10
"""Longer lists of columns or classes are compared by their digests only."""

MAX_VALUES_BYTES = 1 << 20
"""Maximum size of the values in an instruction or an update, with their names. They travel in one message."""

MAX_VALUES = 4096
MAX_NAMED_MODELS = 256
MODEL_NAME = r"[a-z0-9][a-z0-9_-]{0,62}"
"""The name of a named model. It becomes part of file names, which some file systems compare without case."""

GLOBAL_MODEL = "global"
"""The name of a version's global model, which no named model may have. Protobuf messages leave it out."""

MAX_METRICS = 64
MAX_METRIC_NAME = 63
METRIC_NAME = r"[A-Za-z_][A-Za-z0-9_]*"
MAX_COUNT = 1 << 48
"""Maximum number of examples and batches. Sums stay exact in float64 and fit the integers of a database."""

MAX_KEPT_RESULTS = 16
MAX_DELAYED_HEARTBEATS = 1_000
MAX_ERROR_CHARACTERS = 4_000

WARNING_REASON = r"[A-Z][A-Za-z0-9]{0,62}"
MAX_WARNING_CHARACTERS = 600
MAX_WARNINGS_PER_LEARNER = 32

ALIGNMENT = 64
"""Segments are aligned to a cache line, which also suits the widest vector instructions."""
