"""The encrypted form of a swarm's models, and their files."""

import numpy as np
import pytest
from safetensors.numpy import load_file, save_file

from metisfl.encryption.errors import EncryptionError
from metisfl.encryption.files import decrypt_file, is_encrypted
from metisfl.encryption.keys import ModelKey
from metisfl.encryption.swarm import Label, decrypt, encrypt
from metisfl.schemes import Scheme
from metisfl.wire.encrypted import LABEL_BYTES, RECORD_BYTES, SALT_BYTES, TAG_BYTES, TENSOR, EncryptedModel
from metisfl.wire.layout import Layout

KEY, OTHER_KEY = ModelKey(bytes(range(32))), ModelKey(bytes(32))
UPDATE, VERSION = Label("uid", 3, "task", 12.0, "digest"), Label("uid", 3)
FIRST, RECORD = SALT_BYTES + LABEL_BYTES + TAG_BYTES, RECORD_BYTES + TAG_BYTES


def model_of(nbytes):
    arrays = {"w": np.random.default_rng(nbytes).integers(256, size=nbytes, dtype=np.uint8)}
    return Layout.of(arrays).pack(arrays), Layout.of(arrays)


@pytest.mark.parametrize("nbytes", [0, 1, RECORD_BYTES - 1, RECORD_BYTES, RECORD_BYTES + 1])
def test_label_and_model_come_back(nbytes):
    model, layout = model_of(nbytes)
    label, found = decrypt(KEY, encrypt(KEY, UPDATE, model, layout), layout)
    assert (label, found.tobytes()) == (UPDATE, model.tobytes())


def test_no_key_stream_is_used_twice():
    layout = model_of(2 * RECORD_BYTES)[1]
    contents = [encrypt(KEY, UPDATE, layout.allocate(), layout) for _ in range(2)]
    assert len({content[at : at + 16].tobytes() for content in contents for at in (FIRST, FIRST + RECORD)}) == 4


def test_every_changed_byte_is_noticed():
    model, layout = model_of(40)
    content = encrypt(KEY, UPDATE, model, layout)
    for at in range(content.size):
        content[at] ^= 1 << at % 8
        with pytest.raises(EncryptionError, match="damaged"):
            decrypt(KEY, content, layout)
        content[at] ^= 1 << at % 8


def test_records_cannot_be_reordered_dropped_or_exchanged():
    model, layout = model_of(2 * RECORD_BYTES)
    (head, one, two), (other_head, other_one, _) = (
        np.split(encrypt(KEY, UPDATE, model, layout), [FIRST, FIRST + RECORD]) for _ in range(2)
    )
    for parts in ([head, two, one], [head, one, one], [head, other_one, two], [other_head, one, two]):
        with pytest.raises(EncryptionError, match=r"block \d is damaged"):
            decrypt(KEY, np.concatenate(parts), layout)
    with pytest.raises(EncryptionError, match="bytes instead of"):
        decrypt(KEY, np.concatenate([head, one]), layout)
    with pytest.raises(EncryptionError, match="for another model"):
        decrypt(KEY, np.concatenate([head, one]), model_of(RECORD_BYTES)[1])
    with pytest.raises(EncryptionError, match="another key"):
        decrypt(OTHER_KEY, np.concatenate([head, one, two]), layout)


ARRAYS = {"count": np.array(7, np.int8), "w": np.arange(6.0).reshape(2, 3)}
LAYOUT = Layout.of(ARRAYS)


def stored(folder, label=VERSION, change=lambda content: content, ties=(("tied", "w"),)):
    content = change(encrypt(KEY, label, LAYOUT.pack(ARRAYS), LAYOUT))
    metadata = EncryptedModel(Scheme.SWARM, KEY.fingerprint, LAYOUT, dict(ties)).metadata
    save_file({TENSOR: content, "frozen": np.ones(2, np.float32)}, folder / "model", metadata)
    return folder / "model"


def test_a_file_is_decrypted_in_place_with_its_frozen_and_tied_tensors(tmp_path):
    file = stored(tmp_path)
    assert is_encrypted(file)
    decrypt_file(file, file, KEY)
    assert not is_encrypted(file)
    np.testing.assert_equal(load_file(file), ARRAYS | {"tied": ARRAYS["w"], "frozen": np.ones(2)})
    with pytest.raises(EncryptionError, match="is not encrypted"):
        decrypt_file(file, file, KEY)


def test_a_tie_does_not_replace_an_encrypted_tensor(tmp_path):
    file = stored(tmp_path, ties=[("count", "w")])
    decrypt_file(file, file, KEY)
    assert load_file(file)["count"].tolist() == 7


def test_a_file_is_not_accepted_as_another_version(tmp_path):
    file = stored(tmp_path)
    with pytest.raises(EncryptionError, match=f"merged as version {VERSION.version}"):
        decrypt_file(file, file, KEY, VERSION.version + 1)
    decrypt_file(file, file, KEY, VERSION.version)


@pytest.mark.parametrize(
    ("key", "options", "message"),
    [
        (OTHER_KEY, {}, f"needs the model key {KEY.fingerprint}, and this is {OTHER_KEY.fingerprint}"),
        (KEY, {"label": UPDATE}, "one learner's update"),
        (KEY, {"change": lambda content: content[:-1]}, "is damaged"),
        (KEY, {"change": lambda content: content ^ 1}, "is damaged"),
    ],
)
def test_a_file_that_cannot_be_decrypted_leaves_nothing(tmp_path, key, options, message):
    file = stored(tmp_path, **options)
    with pytest.raises(EncryptionError, match=message):
        decrypt_file(file, tmp_path / "target", key)
    assert list(tmp_path.iterdir()) == [file]
