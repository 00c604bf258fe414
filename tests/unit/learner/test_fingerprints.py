"""The fingerprints of divided sources."""

import numpy as np
import pytest

from metisfl_learner.context.fingerprints import Fingerprints


def of_rows(rows, key="key"):
    fingerprints = Fingerprints(key)
    fingerprints.add_rows("data", np.random.default_rng(0).integers(1 << 63, size=9000, dtype=np.uint64)[rows])
    return fingerprints.messages


def of_files(folder, files):
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(content)
    fingerprints = Fingerprints("key")
    fingerprints.add_path("data", folder)
    return fingerprints.messages


def share_equal(one, other):
    return np.mean([own == others for own, others in zip(one[0].parts, other[0].parts, strict=True)])


def test_fingerprints_agree_about_as_much_as_the_rows():
    rows = of_rows(slice(3000))
    assert of_rows(slice(2999, None, -1)) == rows
    assert share_equal(rows, of_rows(slice(3100))) > 0.8
    assert share_equal(rows, of_rows(slice(3000, None))) == 0


def test_a_fingerprint_shows_nothing_without_the_key():
    assert of_rows(slice(3000), key="") == []
    assert share_equal(of_rows(slice(3000)), of_rows(slice(3000), key="other")) == 0
    # Repeated parts would show that a source is small.
    assert len(set(of_rows(slice(1))[0].parts)) == len(set(of_rows(slice(3000))[0].parts))


def test_folders_differ_by_their_content_and_not_by_caches(tmp_path):
    images = {f"cats/{number}.png": f"cat {number:03}" for number in range(60)}
    own = of_files(tmp_path / "a", images)
    assert of_files(tmp_path / "b", images | {".cache/lock": "", "__pycache__/a.pyc": ""}) == own
    assert share_equal(own, of_files(tmp_path / "c", images | {"labels.cache": "1"})) > 0.8
    assert share_equal(own, of_files(tmp_path / "d", {name: text.upper() for name, text in images.items()})) == 0

    (tmp_path / "linked/lost+found").mkdir(mode=0, parents=True)
    (tmp_path / "linked/cats").symlink_to(tmp_path / "a/cats")
    assert of_files(tmp_path / "linked", {}) == own
    (tmp_path / "linked/lost+found").chmod(0o700)


@pytest.mark.parametrize("path", ["absent", "."])
def test_a_source_without_files_has_no_fingerprint(tmp_path, path):
    assert of_files(tmp_path / path, {}) == []
