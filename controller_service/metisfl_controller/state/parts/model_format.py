"""Which tensors the federation's model has, and in which form it travels."""

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.input_names import NO_NAMES, InputNames
from metisfl.wire.layout import Buffer, Layout
from metisfl.wire.sections import Sections
from metisfl.wire.transport import Transport
from metisfl.wire.unsent import ALL_SENT, UnsentTensors
from metisfl.wire.wrapped_names import wrapped_name
from metisfl_controller.aggregation.mapped import mapped_zeros
from metisfl_controller.aggregation.memory import ModelMemory
from metisfl_controller.state.encryption import StoredEncryption


class ModelFormat:
    """The model's layout, input names, encoding and key, and buffers of its size. It does not use the store.

    The layout is unknown until a model is adopted as version 0, or is loaded after a restart.
    """

    def __init__(self, transport: Transport, memory: ModelMemory) -> None:
        self.transport = transport
        self.memory = memory
        self.encryption = StoredEncryption(transport.scheme) if transport.scheme.facts.encrypted else None
        self.layout: Layout | None = None
        """The tensors that are sent in every round."""
        self.unsent = ALL_SENT
        self.input_names: InputNames = NO_NAMES
        """The names of the model's inputs, which must be the same at all learners. Each version's file stores them."""
        self.uploads: Sections | None = None
        """The sections of training results, once the layout is known."""
        self._initial_download: Sections | None = None
        self._downloads: Sections | None = None

    # ---- changes

    def take_layout(self, layout: Layout, unsent: UnsentTensors = ALL_SENT) -> None:
        """Set the federation's layout. Raises CodecError if the codec does not support it, and LayoutError if it cannot
        have control variates."""
        uploads = self.transport.upload_sections(layout)
        self._downloads = self.transport.download_sections(layout)
        self.uploads = uploads
        self._initial_download = self.transport.of_version(0).download_sections(layout)
        self.layout = layout
        self.unsent = unsent

    def take_unsent(self, unsent: UnsentTensors) -> None:
        """Describe the unsent tensors anew, after the file of the frozen ones was replaced."""
        self.unsent = unsent

    def take_input_names(self, names: InputNames) -> None:
        self.input_names = names

    def take_key(self, fingerprint: str) -> None:
        """Make the model key with this fingerprint the federation's, if its models are encrypted."""
        if self.encryption is not None:
            self.encryption.key_fingerprint = fingerprint

    def expect_uploads(self, sections: Sections) -> None:
        """Take training results in these sections from now on. With masks, they can differ from sum to sum."""
        if sections != self.uploads:
            self.uploads = sections

    # ---- what learners get

    def download_of(self, version: int) -> Sections:
        """The sections in which a version is sent, once the layout is known."""
        sections = self._downloads if version else self._initial_download
        assert sections is not None
        return sections

    @property
    def key_fingerprint(self) -> str:
        """The fingerprint of the learners' model key. It is empty without encryption, and until it is known."""
        return "" if self.encryption is None else self.encryption.key_fingerprint

    @property
    def wrapped_name(self) -> str:
        """The value of `JoinResponse.wrapped_name` for the federation's model; empty until there is one."""
        return "" if self.layout is None else wrapped_name(self.unsent.names(self.layout))

    @property
    def frozen_scales(self) -> bool:
        """The value of `JoinResponse.frozen_scales` for the federation's model; true until there is one."""
        return self.layout is None or self.unsent.has_scales

    @property
    def widens_16_bits(self) -> bool:
        """The value of `JoinResponse.widens_16_bits` for the federation's model; true until there is one."""
        return self.layout is None or not self.layout.trains_16_bits

    @property
    def without_ties(self) -> bool:
        """Whether a tied tensor, which has several names in the model, is sent under only one of them."""
        return self.layout is not None and bool(self.unsent.tied_to(tensor.name for tensor in self.layout.tensors))

    def tell(self, task: pb.Task) -> None:
        """Tell a learner, in its task, which tensors are not sent: tied ones, and the frozen ones by their checksum."""
        task.without_ties = self.without_ties
        task.frozen_sha256 = bytes.fromhex(self.unsent.frozen_sha256)

    # ---- buffers, in any thread

    def allocate(self, nbytes: int) -> Buffer:
        """A buffer for data of the size of a model, in memory if the budget allows. Raises OSError if there is not
        enough disk space."""
        assert self.layout is not None
        return self.memory.allocator(self.layout)(nbytes)

    def allocate_mapped(self, nbytes: int) -> Buffer:
        """Allocate a buffer in a mapped file. Raises OSError if there is not enough disk space."""
        return mapped_zeros(self.memory.directory, nbytes)
