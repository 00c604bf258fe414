"""Images that are read from disk: their cache, their split, and the check before the first round."""

import zlib
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image
from torch import nn

from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.checks.example_sets.description import ExampleSet
from metisfl_learner.exits import FaultError, shareable_text
from metisfl_learner.image_sets import ImageFiles, split_images
from metisfl_learner.images import image_reader, read_image
from tests.support.torch_samples import task

pytestmark = pytest.mark.extended

CLASSES = ["0", "1"]


def add_images(folder, shades):
    for shade in shades:
        (subfolder := folder / str(shade % 2)).mkdir(parents=True, exist_ok=True)
        Image.new("L", (2, 2), shade).save(subfolder / f"p{shade % 29}_{shade}.png")


@pytest.fixture
def folder(tmp_path):
    add_images(tmp_path / "photos", range(60))
    return tmp_path / "photos"


def load(file):
    return torch.tensor(np.array(read_image(file))).flatten() / 255


def test_four_times_more_images_than_the_cache_holds_give_the_model_of_eager_loading(make_context, folder):
    files, labels, loaded = sorted(folder.glob("*/*")), [0] * 30 + [1] * 30, []
    eager = torch.stack([load(file) for file in files])
    lazy = ImageFiles(files, labels, lambda file: loaded.append(file) or load(file), cache_bytes=eager.nbytes // 4)
    learners = [TorchLearner(make_context(), nn.Linear(12, 2), data) for data in (lazy, (eager, torch.tensor(labels)))]
    start = learners[0].initial_weights()
    np.testing.assert_equal(*(dict(learner.train(start, task(epochs=2)).weights) for learner in learners))
    assert len(loaded) == 60 + 45


def test_augmentation_changes_neither_the_cache_nor_held_out_images(make_context, folder):
    train, test = split_images(make_context(), folder, CLASSES, load, augment=lambda image: image.add_(1))
    for _ in range(2):
        assert train[0][0].equal(load(train.files[0]) + 1)
        assert test[0][0].equal(load(test.files[0]))


def test_no_person_changes_sides_or_training_learners_when_images_are_added(make_context, folder):
    places = {}
    for total in (60, 90):
        add_images(folder, range(60, total))
        used = []
        for index in range(2):
            train, test = split_images(make_context(index, 2), folder, CLASSES, load, person=r"/(p\d+)_")
            used += train.files + test.files
            for place, images in {index: train, "held out": test}.items():
                for file in images.files:
                    assert places.setdefault(file.name.split("_")[0], place) == place
        assert sorted(used) == sorted(folder.glob("*/*"))
    assert set(places.values()) == {0, 1, "held out"}


def test_the_checksum_of_a_file_decides_its_place_so_that_runs_keep_their_split(make_context, folder):
    checksums = {file: zlib.crc32(file.read_bytes()) for file in sorted(folder.glob("*/*"))}
    train, test = split_images(make_context(1, 2), folder, CLASSES, load)
    assert list(train.files) == [file for file, checksum in checksums.items() if checksum % 5 and checksum // 5 % 2]
    assert list(test.files) == [file for file, checksum in checksums.items() if checksum % 5 == 0][1::2]


def test_a_restart_reads_only_the_files_that_have_changed(make_context, folder, tmp_path, monkeypatch):
    context = replace(make_context(), state_dir=tmp_path / "state")
    before, _ = split_images(context, folder, CLASSES, load)
    Image.new("L", (9, 9)).save(changed := before.files[0])
    read, read_bytes = set(), Path.read_bytes
    monkeypatch.setattr(Path, "read_bytes", lambda file: read.add(file) or read_bytes(file))
    after, _ = split_images(context, folder, CLASSES, read.add)
    assert {file for file in read if file.suffix == ".png"} == {changed}
    fingerprints = [ExampleSet.of(images, len(images)).fingerprints for images in (before, after)]
    assert len(np.intersect1d(*fingerprints)) == len(before) - 1


def test_unreadable_files_are_left_out_and_named_only_at_the_site(make_context, folder, caplog):
    (folder / "0/miller.png").write_bytes((folder / "0/p0_0.png").read_bytes()[:44])
    (folder / "1/smith.jpg").touch()
    context = make_context()
    assert sum(map(len, split_images(context, folder, CLASSES, load))) == 60
    assert "miller.png is damaged" in caplog.text
    assert "smith.jpg is damaged" in caplog.text
    assert context.warnings.messages == {}
    with pytest.raises(ValueError, match="finds no person in 0/miller") as refusal:
        split_images(context, folder, CLASSES, load, person=r"p\d+")
    assert "miller" not in shareable_text(refusal.value, share_text=True)

    for name in ("jones", "brown"):
        (folder / f"1/{name}.jpg").write_text(name)
    with pytest.raises(FaultError, match=r"RowsLost: more than 5 % .*\(4 of 64\)") as stop:
        split_images(context, folder, CLASSES, load)
    assert "miller" not in str(stop.value)


def test_a_damaged_file_does_not_end_the_predictions_for_a_folder(folder, caplog):
    (folder / "0/miller.jpg").touch()
    assert len(list(image_reader(load)(folder))) == 60
    assert "miller.jpg is damaged" in caplog.text


def test_a_folder_of_mostly_unreadable_files_is_refused(make_context, folder):
    for number, file in enumerate(sorted(folder.glob("*/*"))[:40]):
        Image.new("I;16", (2, 2), number).save(file)
    with pytest.raises(ValueError, match=r"40 of 60 images cannot be read.* more than 8 bits"):
        split_images(make_context(), folder, CLASSES, load)
